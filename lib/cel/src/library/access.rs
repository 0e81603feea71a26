//! Requests to the authorizer: `authorizer.group('apps').resource('deployments').check('get')`.

use std::sync::Arc;

use kontiki_api::names;

use super::{Row, row};
use crate::{
    cost::Rule,
    meter::{Error, Meter},
    value::{
        Outcome, Value,
        access::{Access, AccessRequest, Decision, Resource, ScopedAuthorizer, Target},
    },
};

pub(super) const TABLE: &[Row] = &[
    row("path", "authorizer.(string) path", Rule::Accessor, path),
    row("group", "authorizer.(string) group", Rule::Accessor, group),
    row("serviceAccount", "authorizer.(string, string) authorizer", Rule::Accessor, account),
    row("resource", "group.(string) resource", Rule::Accessor, resource),
    row("subresource", "resource.(string) resource", Rule::Accessor, |args, _| {
        narrowed(args, |resource, text| resource.subresource = text)
    }),
    row("namespace", "resource.(string) resource", Rule::Accessor, |args, _| {
        narrowed(args, |resource, text| resource.namespace = text)
    }),
    row("name", "resource.(string) resource", Rule::Accessor, |args, _| {
        narrowed(args, |resource, text| resource.name = text)
    }),
    row("fieldSelector", "resource.(string) resource", Rule::Selector, |args, _| {
        narrowed(args, |resource, text| resource.field_selector = text)
    }),
    row("labelSelector", "resource.(string) resource", Rule::Selector, |args, _| {
        narrowed(args, |resource, text| resource.label_selector = text)
    }),
    row("check", "path.(string) decision", Rule::Check, check),
    row("check", "resource.(string) decision", Rule::Check, check),
    row("allowed", "decision.() bool", Rule::Accessor, |args, _| {
        Ok(Value::Bool(decision(args)?.allowed))
    }),
    row("reason", "decision.() string", Rule::Accessor, |args, _| {
        Ok(Value::text(decision(args)?.reason.as_str()))
    }),
    row("errored", "decision.() bool", Rule::Accessor, |args, _| {
        Ok(Value::Bool(decision(args)?.error.is_some()))
    }),
    row("error", "decision.() string", Rule::Accessor, |args, _| {
        Ok(Value::text(decision(args)?.error.as_deref().unwrap_or("")))
    }),
];

fn path<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let [Value::Access(Access::Authorizer(scoped)), Value::String(path)] = args else {
        return Err(Error::NoOverload);
    };
    if path.trim().is_empty() {
        return Err(Error::new("path must not be empty"));
    }
    let target = Target::Path(path.to_string()).into();
    Ok(Value::Access(Access::Target(scoped.clone(), target)))
}

fn group<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let [Value::Access(Access::Authorizer(scoped)), Value::String(group)] = args else {
        return Err(Error::NoOverload);
    };
    Ok(Value::Access(Access::Group(scoped.clone(), Arc::from(&**group))))
}

fn account<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let [Value::Access(Access::Authorizer(scoped)), Value::String(namespace), Value::String(name)] =
        args
    else {
        return Err(Error::NoOverload);
    };
    if !names::dns1123_subdomain(name).is_empty() {
        return Err(Error::new("Invalid service account name"));
    }
    if !names::dns1123_label(namespace).is_empty() {
        return Err(Error::new("Invalid service account namespace"));
    }
    let service_account = Some(Arc::new((namespace.to_string(), name.to_string())));
    Ok(Value::Access(Access::Authorizer(ScopedAuthorizer { service_account, ..*scoped })))
}

fn resource<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let [Value::Access(Access::Group(scoped, group)), Value::String(resource)] = args else {
        return Err(Error::NoOverload);
    };
    if resource.trim().is_empty() {
        return Err(Error::new("resource must not be empty"));
    }
    let (group, resource) = (group.to_string(), resource.to_string());
    let target = Target::Resource(Resource { group, resource, ..Resource::default() });
    Ok(Value::Access(Access::Target(scoped.clone(), target.into())))
}

/// A resource with one more field set.
fn narrowed<'a>(args: &[Value<'a>], set: fn(&mut Resource, String)) -> Outcome<'a> {
    if let [Value::Access(Access::Target(scoped, target)), Value::String(text)] = args
        && let Target::Resource(resource) = &**target
    {
        let mut resource = resource.clone();
        set(&mut resource, text.to_string());
        let target = Target::Resource(resource).into();
        return Ok(Value::Access(Access::Target(scoped.clone(), target)));
    }
    Err(Error::NoOverload)
}

fn check<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let [Value::Access(Access::Target(scoped, target)), Value::String(verb)] = args else {
        return Err(Error::NoOverload);
    };
    let request = AccessRequest {
        service_account: scoped.service_account.as_deref().cloned(),
        verb: verb.to_string(),
        target: (**target).clone(),
    };
    Ok(Value::Access(Access::Decision(scoped.authorizer.check(&request).into())))
}

fn decision<'s>(args: &'s [Value<'_>]) -> Result<&'s Decision, Error> {
    match args {
        [Value::Access(Access::Decision(decision))] => Ok(decision),
        _ => Err(Error::NoOverload),
    }
}
