//! The flags of a program of the old cluster.

use std::collections::BTreeMap;

/// The values of each flag, by its name without the leading dashes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags(BTreeMap<String, Vec<String>>);

impl Flags {
    /// Reads `--name=value`, `--name value`, and a bare `--name`, which is `true`. Other words, such
    /// as the program's name, are skipped.
    pub fn parse(words: &[String]) -> Flags {
        let mut flags = Flags::default();
        let mut words = words.iter().peekable();
        while let Some(word) = words.next() {
            let flag = word.trim_start_matches('-');
            if flag.len() == word.len() || flag.is_empty() {
                continue;
            }
            if let Some((name, value)) = flag.split_once('=') {
                flags.push(name, value);
                continue;
            }
            // The value of k3s' `--kubelet-arg` and the like is a flag, and may have its dashes.
            let passes_on = flag.ends_with("-arg");
            let is_value = |next: &&String| !next.starts_with('-') || next.parse::<f64>().is_ok();
            match words.next_if(|next| passes_on || is_value(next)) {
                // In the annotation of a Node, k3s splits such a value at its equals sign.
                Some(inner) if passes_on && inner.starts_with('-') && !inner.contains('=') => {
                    let value = words.next_if(is_value).map_or("true", String::as_str);
                    flags.push(flag, &format!("{inner}={value}"));
                }
                value => flags.push(flag, value.map_or("true", String::as_str)),
            }
        }
        flags
    }

    /// The last value of a flag.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).last().map(String::as_str)
    }

    pub fn all(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Adds a value. As in Kubernetes' programs, an underscore in the name counts as a dash.
    pub fn push(&mut self, name: &str, value: &str) {
        self.0.entry(name.replace('_', "-")).or_default().push(value.to_owned());
    }

    /// Replaces the values of a flag. Without values, it removes the flag.
    pub fn set(&mut self, name: &str, values: Vec<String>) {
        let name = name.replace('_', "-");
        if values.is_empty() {
            self.0.remove(&name);
        } else {
            self.0.insert(name, values);
        }
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.switch(name) == Some(true)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &[String])> {
        self.0.iter().map(|(name, values)| (name.as_str(), values.as_slice()))
    }

    /// The value of a boolean flag, in any spelling that Go takes.
    pub(crate) fn switch(&self, name: &str) -> Option<bool> {
        match self.get(name)? {
            "true" | "True" | "TRUE" | "t" | "T" | "1" => Some(true),
            "false" | "False" | "FALSE" | "f" | "F" | "0" => Some(false),
            _ => None,
        }
    }

    /// The last value of a flag, unless it is empty, which means the default.
    pub(crate) fn given(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// The items of a flag that takes lists with commas and may be repeated.
    pub(crate) fn items(&self, name: &str) -> Vec<&str> {
        let items = self.all(name).iter().flat_map(|value| value.split(','));
        items.map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Flags {
        Flags::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn flags_are_read_in_all_their_forms() {
        let flags = parse("kubelet --a=1=2 --b 2 --c --a=3,4 -v=2 --pod_max_pids -1 --d=T");
        assert_eq!(flags.all("a"), ["1=2", "3,4"]);
        assert_eq!(flags.items("a"), ["1=2", "3", "4"]);
        assert_eq!(flags.get("b"), Some("2"));
        assert_eq!(flags.get("v"), Some("2"));
        assert_eq!(flags.get("pod-max-pids"), Some("-1"));
        assert!(flags.is_true("c") && flags.is_true("d") && !flags.is_true("e"));
    }

    #[test]
    fn flags_that_k3s_passes_on_may_have_dashes() {
        let flags = parse("server --kubelet-arg --a=1 --kubelet-arg --b 2 --kubelet-arg --c --d");
        assert_eq!(flags.all("kubelet-arg"), ["--a=1", "--b=2", "--c=true"]);
        assert!(flags.is_true("d"));
    }
}
