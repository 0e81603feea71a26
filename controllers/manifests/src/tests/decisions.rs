//! Tests of what is applied, deleted and reported for given folders on the servers.

use std::collections::BTreeSet;

use super::{read, write, yaml};
use crate::{
    id::Id,
    ledger::{Ledger, Record},
    plan::Plan,
    status,
};

/// Claims a folder and applies what is due. An object named `old` exists already, and one named
/// `bad` is refused.
fn pass(ledger: &mut Ledger, server: &str, root: &std::path::Path) {
    let mut folder = read(root);
    ledger.claim(server, server != "keeps", &folder);
    ledger.release();
    for (file, document) in folder.documents() {
        if Plan::new(ledger).is_due(file, document, false) {
            let name = document.id.name();
            let record = Record {
                file: file.to_owned(),
                digest: document.digest.clone(),
                prune: document.prune,
                error: (name == "bad").then(String::new),
                created: (name != "old" && name != "bad").then(String::new),
                path: None,
            };
            ledger.record(&document.id, None, record);
        }
    }
}

/// Returns the ledger after some steps. Steps are `SERVER FILE WORDS, FILE WORDS` for a whole
/// folder, or `-SERVER` for a removal.
fn after(steps: &str) -> Ledger {
    let mut ledger = Ledger::default();
    for step in steps.split("; ") {
        if let Some(removed) = step.strip_prefix('-') {
            let others = ledger.servers.keys().filter(|name| *name != removed).cloned();
            ledger.retain_servers(&BTreeSet::from_iter(others));
            continue;
        }
        let root = tempfile::tempdir().unwrap();
        let (server, files) = step.split_once(' ').unwrap_or((step, ""));
        for file in files.split_terminator(", ") {
            let (name, words) = file.split_once(' ').unwrap_or((file, ""));
            if name.ends_with('/') {
                std::fs::create_dir_all(root.path().join(name)).unwrap();
            } else if name.ends_with(".keep") || name.ends_with("README") {
                write(root.path(), name, "");
            } else {
                write(root.path(), &format!("{name}.yaml"), yaml(words));
            }
        }
        pass(&mut ledger, server, root.path());
        let first = ledger.clone();
        pass(&mut ledger, server, root.path());
        assert_eq!(ledger, first, "{steps}: a second pass changes nothing");
    }
    ledger
}

fn names<'a>(records: impl IntoIterator<Item = (&'a Id, &'a Record)>) -> String {
    Vec::from_iter(records.into_iter().map(|(id, _)| id.name())).join(" ")
}

fn states(ledger: &Ledger) -> String {
    let files = status::file_statuses(ledger);
    Vec::from_iter(files.values().map(|status| format!("{:?}", status.state()))).join(" ")
}

#[test]
fn only_what_no_claim_contradicts_is_applied() {
    #[rustfmt::skip]
    let cases = [
        ("one f a=1; two",                              "a",     "Applied"),
        ("one f a=1 b=1; two f b=1 #comment a=1",       "a b",   "Applied"),
        ("one f a=1; two g a=1",                        "a",     "Applied Applied"),
        ("one f a=1; two f a=1 b=1",                    "a",     "Conflict"),
        ("one f a=1; two g a=2 b=1",                    "a b",   "Conflict Conflict"),
        ("one f a=1, g a=2",                            "",      "Conflict Conflict"),
        ("one f a=1; two f a=2; one f a=2",             "a",     "Applied"),
        ("one f a=1; two f a=2; -one; two f a=2",       "a",     "Applied"),
        ("one f [; two f a=1",                          "a",     "Invalid"),
        ("one f bad=1 a=1 admissionregistration.k8s.io/v1/Hook:h=1",    "a bad", "Failed"),
        ("one f x.io/v1/A:bad=1 admissionregistration.k8s.io/v1/Hook:h=1", "bad h", "Failed"),
    ];
    for (steps, attempted, expected) in cases {
        let ledger = after(steps);
        assert_eq!((&*names(&ledger.records), &*states(&ledger)), (attempted, expected), "{steps}");
    }
}

#[test]
fn only_what_was_created_and_then_removed_on_purpose_is_deleted() {
    #[rustfmt::skip]
    let cases = [
        ("one f a=1 Pod:p=1; one .keep",                   "p a", "Pruning"),
        ("keeps f a=1; keeps .keep",                       "",    ""),
        ("keeps f a=1!true; keeps .keep",                  "a",   "Pruning"),
        ("keeps g b=1; one f a=1; one .keep",              "",    "Applied"),
        ("one f a=1!false old=1 Namespace:s=1; one .keep", "",    ""),
        ("one f Namespace:s=1!true; one .keep",            "s",   "Pruning"),
        ("one f a=1; one g a=1",                           "",    "Applied"),
        ("one f a=1; two f a=1; one .keep",                "",    "Applied"),
        ("one f a=1; two g b=1; -one",                     "",    "Applied"),
        ("one f a=1 b=1; one f b=1",                       "a",   "Pruning"),
        ("one f a=1 b=1; one f a=1",                       "",    "Incomplete"),
        ("one f a=1 b=1; one f a=1; one f a=1 ...",        "b",   "Pruning"),
        ("one f a=1 b=1; one f a=1, g b=1",                "",    "Applied Applied"),
        ("keeps f a=1 b=1; keeps f a=1",                   "",    "Applied"),
        ("one f a=1; one f",                               "",    "Incomplete"),
        ("one f a=1; one f [",                             "",    "Invalid"),
        ("one f a=1; one g [",                             "",    "Pruning Invalid"),
        ("one f a=1; one",                                 "",    "Incomplete"),
        ("one f a=1; one lost+found/",                     "",    "Incomplete"),
        ("one f a=1; one; one .keep",                      "a",   "Pruning"),
        ("one d/e/f a=1; one d/",                          "",    "Incomplete"),
        ("one f a=1; one .git/, .f",                       "",    "Incomplete"),
        ("one f a=1; one .git/, README, d/README",         "",    "Incomplete"),
        ("one d/f a=1; one .keep, d/README",               "",    "Incomplete"),
        ("one f a=1; one README, .keep",                   "a",   "Pruning"),
        ("one f a=1; one d/e/",                            "",    "Incomplete"),
        ("one d/f a=1; one .keep, d/.git/",                "",    "Incomplete"),
        ("one d/f a=1; one d/.keep",                       "a",   "Pruning"),
    ];
    for (steps, deleted, expected) in cases {
        let ledger = after(steps);
        let deletions = names(Plan::new(&ledger).deletions());
        assert_eq!((&*deletions, &*states(&ledger)), (deleted, expected), "{steps}");
    }
}

#[test]
fn a_file_that_is_cut_at_any_byte_deletes_nothing() {
    let whole = after("one f a=1 ab=1 shop/b=1");
    let text = yaml("a=1 ab=1 shop/b=1");
    let root = tempfile::tempdir().unwrap();
    for length in 0..text.len() {
        let mut ledger = whole.clone();
        write(root.path(), "f.yaml", &text[..length]);
        pass(&mut ledger, "one", root.path());
        assert_eq!(names(Plan::new(&ledger).removed()), "", "{}", &text[..length]);
    }
}

#[test]
fn an_attempt_that_raced_with_a_deletion_does_not_count() {
    let mut ledger = after("one f a=1");
    let (id, before) = ledger.records.clone().pop_first().unwrap();
    ledger.record_deletion(&id, "an earlier uid", None);
    assert_eq!(names(&ledger.records), "a");
    ledger.record_deletion(&id, "", None);
    ledger.record(&id, Some(&before), Record { created: None, ..before.clone() });
    assert_eq!(names(&ledger.records), "");
}
