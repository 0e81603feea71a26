//! Takes the next step of what `kontiki volume move` and `drain --move-volumes` have asked for.

use kontiki_api::{Object, replicated_volumes::RECORD};
use kontiki_json::json;
use kontiki_replication::{CatchUp, Copies, Move, Request, StoredRecord};

use super::{
    nodes::{self, Promised, Wanted},
    replacement::{is_alive, with_standby},
    users::pods_of,
};
use crate::{
    action::{Action, Context, EventNote, Plan},
    cluster_cache::{ClusterCache, Key, PersistentVolume},
};

pub(super) fn plan(
    cache: &ClusterCache,
    volume: &PersistentVolume,
    context: Context<'_>,
    plan: &mut Plan,
) {
    let is_moving = Move::is_under_way(volume);
    if is_moving {
        plan.then(next(cache, volume, context));
        plan.recheck(Promised::new(cache, context.now).recheck_after());
    }
}

fn next(cache: &ClusterCache, volume: &PersistentVolume, context: Context<'_>) -> Option<Action> {
    let Copies { writer, standby, catch_up, .. } = Copies::of(volume)?;
    let is_uncordoned = |name: &str| {
        cache.nodes.get(&Key::new("", name)).is_some_and(|node| !nodes::is_cordoned(node))
    };
    let outcome = match Move::read(volume)? {
        Move::Failed(_) => return None,
        Move::Standby(node) if node == standby && catch_up == Some(CatchUp::Overdue) => {
            Err(format!("the copy on {node} has not caught up in time"))
        }
        // The command goes on from here, unless somebody cancels the move.
        Move::Standby(node) if node == standby => return None,
        Move::Standby(node) if node != writer => {
            replace_standby(cache, volume, Some(&node), context)
        }
        Move::Off(node) if is_uncordoned(&node) => Ok(Some(end(volume, None))),
        Move::Off(node) if node == standby => replace_standby(cache, volume, None, context),
        Move::Writer(node) if node != writer && node != standby => {
            Err(format!("node {node} has no copy any more"))
        }
        Move::Writer(node) if node == standby => Ok(request_handover(volume)),
        Move::Off(node) if node == writer => Ok(request_handover(volume)),
        Move::Standby(_) | Move::Writer(_) | Move::Off(_) => Ok(Some(end(volume, None))),
    };
    outcome.unwrap_or_else(|reason| Some(end(volume, Some(reason))))
}

fn end(volume: &PersistentVolume, failure: Option<String>) -> Action {
    let annotation = failure.map(|reason| Move::Failed(reason).encode());
    Action::patch_object(volume, &json!({"annotations": {(Move::ANNOTATION): annotation}}))
}

/// The writer steps down once its pods have ended.
fn request_handover(volume: &PersistentVolume) -> Option<Action> {
    let stored = StoredRecord::read(volume).filter(|stored| stored.record.request.is_none())?;
    let record = stored.record.with_request(Request::Handover)?;
    let annotation = stored.with_record(record).encode_next();
    Some(Action::patch_object(volume, &json!({"annotations": {RECORD: annotation}})))
}

/// Gives the standby's place to the named node, or else to any. Returns no action while the
/// standby may be needed or room counts twice, and fails with the reason if there is no such node.
fn replace_standby(
    cache: &ClusterCache,
    volume: &PersistentVolume,
    named: Option<&str>,
    context: Context<'_>,
) -> Result<Option<Action>, String> {
    let Some(copies) = Copies::of(volume) else { return Ok(None) };
    let node = |name: &str| cache.nodes.get(&Key::new("", name)).map(|node| &**node);
    let first = node(copies.writer).filter(|node| is_alive(node));
    let first = first.ok_or_else(|| format!("node {} is not ready", copies.writer))?;
    let size = nodes::bytes(volume.capacity());
    let find_target = |now| {
        if let Some(name) = named {
            let refusal = || format!("node {name} can hold no copy, has no room, or is not ready");
            node(name).filter(|node| nodes::takes_copy(cache, node, size, now)).ok_or_else(refusal)
        } else {
            let pod = pods_of(cache, volume).min_by_key(|pod| pod.uid());
            let wanted = Wanted { first, pod, owner: volume.uid(), size, replaced: Some(volume) };
            nodes::choose(cache, &wanted, now).ok_or_else(|| nodes::NONE.to_owned())
        }
    };
    let Ok(target) = find_target(context.now) else {
        return find_target(nodes::all_reported(context.now)).map(|_| None);
    };
    // Only a writer with a working disk reports on a standby that is behind.
    if copies.risk().is_some() && copies.catch_up.is_none() {
        return Ok(None);
    }
    let pair = nodes::new_pair(context, copies.record.pair);
    let Some(mut updated) = with_standby(volume, [first, target], pair) else { return Ok(None) };
    if named.is_none() {
        updated.metadata_mut().annotations.get_or_insert_default().remove(Move::ANNOTATION);
    }
    let message = format!("The copy on {} moves to {}", copies.standby, target.name());
    let note = EventNote::normal(volume, "CopyMoved", message);
    Ok(Action::update(volume, &updated).map(|action| action.note(note)))
}
