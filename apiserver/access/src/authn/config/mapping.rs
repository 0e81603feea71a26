//! Validates and compiles the rules and mappings of a JWT authenticator. Invalid entries are
//! reported and skipped, so the result is usable only if there are no errors.

use kontiki_api::field::{Error, Errors, Path};

use super::{
    format::{ClaimRule, Extra, Jwt, Prefixed, UserRule},
    unique,
};
use crate::authn::{
    extra_key,
    oidc::{
        expression::{Expression, Variable},
        mapping::{Attribute, Mapping, Rule},
    },
};

const BOTH: &str = "claim and expression exclude each other";
const NEITHER: &str = "claim or expression is needed";

pub(super) fn compile(errors: &mut Errors, at: &Path, jwt: &Jwt) -> Mapping {
    let given = &jwt.claim_mappings;
    let rules = &jwt.claim_validation_rules;
    let field = |name| at.child("claimMappings").child(name);
    let required = rules.iter().filter(|rule| !rule.claim.is_empty());
    let mapping = Mapping {
        required_claims: required
            .map(|rule| (rule.claim.clone(), rule.required_value.clone()))
            .collect(),
        claim_rules: claim_rules(errors, &at.child("claimValidationRules"), rules),
        username: prefixed(errors, &field("username"), &given.username),
        groups: prefixed(errors, &field("groups"), &given.groups),
        uid: attribute(errors, &field("uid"), &given.uid.claim, "", &given.uid.expression),
        extra: extra(errors, &field("extra"), &given.extra),
        with_credential_id: true,
        user_rules: user_rules(
            errors,
            &at.child("userValidationRules"),
            &jwt.user_validation_rules,
        ),
    };
    if given.username.claim.is_empty() && given.username.expression.is_empty() {
        errors.push(Error::required(&field("username"), NEITHER));
    }
    if trusts_unverified_email(&mapping) {
        let why = "uses claims.email, so claims.email_verified must occur in it, in \
                   claimValidationRules or in extra";
        errors.push(Error::forbidden(&field("username.expression"), why));
    }
    mapping
}

/// Returns whether the mapping uses an email address without checking that it is verified. Many
/// issuers let their users enter any address.
fn trusts_unverified_email(mapping: &Mapping) -> bool {
    let Attribute::Expression(username) = &mapping.username else { return false };
    let rules = mapping.claim_rules.iter().map(|rule| &rule.condition);
    let mut all = rules.chain(mapping.extra.iter().map(|(_, value)| value)).chain([username]);
    username.selects("email") && !all.any(|expression| expression.selects("email_verified"))
}

fn expression(errors: &mut Errors, at: &Path, of: Variable, source: &str) -> Option<Expression> {
    if source.is_empty() {
        errors.push(Error::required(at, ""));
        return None;
    }
    Expression::compile(of, source).map_err(|why| errors.push(Error::invalid(at, source, why))).ok()
}

fn rule(errors: &mut Errors, at: &Path, of: Variable, source: &str, message: &str) -> Option<Rule> {
    let at = at.child("expression");
    let condition = expression(errors, &at, of, source)?;
    if !condition.is_condition() {
        errors.push(Error::invalid(&at, source, "must evaluate to bool"));
    }
    Some(Rule { condition, message: message.to_owned() })
}

fn claim_rules(errors: &mut Errors, at: &Path, given: &[ClaimRule]) -> Vec<Rule> {
    unique::check(errors, at, "claim", given.iter().map(|rule| &rule.claim));
    unique::check(errors, at, "expression", given.iter().map(|rule| &rule.expression));
    let mut rules = Vec::new();
    for (index, ClaimRule { claim, required_value, expression, message }) in
        given.iter().enumerate()
    {
        let at = at.index(index);
        match (claim.as_str(), expression.as_str()) {
            ("", "") => errors.push(Error::required(&at, NEITHER)),
            ("", _) if required_value.is_empty() => {
                rules.extend(rule(errors, &at, Variable::Claims, expression, message));
            }
            ("", _) => errors.push(Error::forbidden(&at.child("requiredValue"), "goes with claim")),
            (_, "") if message.is_empty() => {}
            (_, "") => errors.push(Error::forbidden(&at.child("message"), "goes with expression")),
            _ => errors.push(Error::forbidden(&at, BOTH)),
        }
    }
    rules
}

fn user_rules(errors: &mut Errors, at: &Path, given: &[UserRule]) -> Vec<Rule> {
    unique::check(errors, at, "expression", given.iter().map(|rule| &rule.expression));
    let rules = given.iter().enumerate().filter_map(|(index, UserRule { expression, message })| {
        rule(errors, &at.index(index), Variable::User, expression, message)
    });
    rules.collect()
}

fn prefixed(errors: &mut Errors, at: &Path, given: &Prefixed) -> Attribute {
    let Prefixed { claim, prefix, expression } = given;
    if prefix.is_some() && claim.is_empty() && !expression.is_empty() {
        errors.push(Error::forbidden(&at.child("prefix"), "goes with claim"));
    } else if prefix.is_none() && !claim.is_empty() {
        errors.push(Error::required(&at.child("prefix"), "set it to \"\" for none"));
    }
    attribute(errors, at, claim, prefix.as_deref().unwrap_or_default(), expression)
}

fn attribute(errors: &mut Errors, at: &Path, claim: &str, prefix: &str, source: &str) -> Attribute {
    match (claim, source) {
        ("", "") => Attribute::Unset,
        (_, "") => Attribute::Claim { name: claim.to_owned(), prefix: prefix.to_owned() },
        ("", _) => expression(errors, &at.child("expression"), Variable::Claims, source)
            .map_or(Attribute::Unset, Attribute::Expression),
        _ => {
            errors.push(Error::forbidden(at, BOTH));
            Attribute::Unset
        }
    }
}

fn extra(errors: &mut Errors, at: &Path, given: &[Extra]) -> Vec<(String, Expression)> {
    unique::check(errors, at, "key", given.iter().map(|extra| &extra.key));
    let all = given.iter().enumerate().filter_map(|(index, Extra { key, value_expression })| {
        check_extra_key(errors, &at.index(index).child("key"), key);
        let at = at.index(index).child("valueExpression");
        Some((key.clone(), expression(errors, &at, Variable::Claims, value_expression)?))
    });
    all.collect()
}

fn check_extra_key(errors: &mut Errors, at: &Path, key: &str) {
    let (domain, _) = key.split_once('/').unwrap_or_default();
    if !extra_key::is_valid(key) {
        let why = "must be a domain and a path in lowercase, such as example.com/tenant";
        errors.push(Error::invalid(at, key, why));
    } else if [".k8s.io", ".kubernetes.io"].iter().any(|end| format!(".{domain}").ends_with(end)) {
        errors.push(Error::invalid(at, key, "this domain is reserved for Kubernetes"));
    }
}
