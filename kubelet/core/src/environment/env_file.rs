//! Files of variables that containers write for others: `NAME='value'`, a subset of shell syntax.

/// The value of a variable; `None` if it is missing or empty. The errors are those of Kubernetes.
pub fn value(text: &str, key: &str) -> Result<Option<String>, String> {
    let invalid = |line: usize, problem: &str| {
        Err(format!("invalid environment variable format at line {line}: {problem}"))
    };
    let blank: &[char] = &[' ', '\t'];
    let mut lines = text.lines().enumerate().map(|(index, line)| (index + 1, line));
    while let Some((number, line)) = lines.next() {
        let line = line.trim_start_matches(blank);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let Some((name, rest)) = line.split_once('=') else {
            return invalid(number, "missing '='");
        };
        if name.is_empty() {
            return invalid(number, "empty variable name");
        }
        if name.ends_with(blank) {
            return invalid(number, "whitespace before '=' is not allowed");
        }
        // In a shell this is an empty value, followed by a command.
        if rest.starts_with(blank) {
            if name == key {
                return Ok(None);
            }
            continue;
        }
        let Some(quoted) = rest.strip_prefix('\'') else {
            return invalid(number, "value must be enclosed in single quotes");
        };
        let (mut value, mut rest) = (String::new(), quoted);
        let after = loop {
            if let Some((end, after)) = rest.split_once('\'') {
                value.push_str(end);
                break after.trim_start_matches(blank);
            }
            value.push_str(rest);
            value.push('\n');
            let Some((_, next)) = lines.next() else {
                return Err(format!(
                    "invalid environment variable format starting at line {number}: unclosed single quote"
                ));
            };
            rest = next;
        };
        if !after.is_empty() && !after.starts_with('#') {
            return invalid(number, "unexpected content after closing quote");
        }
        if name == key {
            return Ok(Some(value).filter(|value| !value.is_empty()));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::value;

    #[test]
    fn env_file_is_parsed_like_shell_assignments() {
        let invalid = |end: &str| Err(format!("invalid environment variable format {end}"));
        for (text, expected) in [
            ("A='1'", Ok(Some("1"))),
            ("# A='0'\n\n \tB='2' # two\nA='1 # $x \"'  # one\n", Ok(Some("1 # $x \""))),
            ("A='first\n second '\nA='no'", Ok(Some("first\n second "))),
            ("A='1'\nA='2'", Ok(Some("1"))),
            ("B='2'", Ok(None)),
            ("A=''", Ok(None)),
            ("A= '1'", Ok(None)),
            ("B= '2'\nA='1'", Ok(Some("1"))),
            ("A ='1'", invalid("at line 1: whitespace before '=' is not allowed")),
            ("\nA=1", invalid("at line 2: value must be enclosed in single quotes")),
            ("A", invalid("at line 1: missing '='")),
            ("='1'", invalid("at line 1: empty variable name")),
            ("A='1'2", invalid("at line 1: unexpected content after closing quote")),
            ("B='2'\nA='1", invalid("starting at line 2: unclosed single quote")),
            ("A='1'\nnonsense", Ok(Some("1"))),
        ] {
            let expected = expected.map(|value: Option<&str>| value.map(str::to_owned));
            assert_eq!(value(text, "A"), expected, "{text:?}");
        }
    }
}
