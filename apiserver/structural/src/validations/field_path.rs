//! Paths such as `.spec.labels['a.b']`, by which a rule names the field that its errors are about.

use kontiki_json::Value;

/// The path as errors show it, if it leads to a field of the schema; `None` if it is empty.
pub(crate) fn field_path(path: &str, schema: &Value) -> Result<Option<String>, &'static str> {
    let mut shown = String::new();
    let (mut rest, mut schema) = (path, schema);
    while !rest.is_empty() {
        let (name, after) = step(rest)?;
        rest = after;
        let (properties, entries) = (&schema["properties"], &schema["additionalProperties"]);
        if properties.is_object() {
            schema = properties.get(&name).ok_or("does not refer to a valid field")?;
            if !shown.is_empty() {
                shown.push('.');
            }
            shown.push_str(&name);
        } else if entries.is_object() {
            schema = entries;
            shown.push_str(&format!("[{name}]"));
        } else {
            return Err("does not refer to a valid field");
        }
    }
    Ok((!shown.is_empty()).then_some(shown))
}

/// The name of the first step, and what follows it.
fn step(path: &str) -> Result<(String, &str), &'static str> {
    if let Some(rest) = path.strip_prefix('.') {
        let end = rest.find(['.', '[', ']']).unwrap_or(rest.len());
        return if end == 0 {
            Err("has a step without a name")
        } else {
            Ok((rest[..end].to_owned(), &rest[end..]))
        };
    }
    let quoted = path.strip_prefix("['").ok_or("expected [ or .")?;
    let mut name = String::new();
    let mut characters = quoted.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '\'' => {
                let rest = quoted[at + 1..].strip_prefix(']').ok_or("expected ]")?;
                return Ok((name, rest));
            }
            '\\' => {
                let (_, escaped) = characters.next().ok_or("unexpected end")?;
                name.push(unescape(escaped).ok_or("invalid escape character")?);
            }
            other => name.push(other),
        }
    }
    Err("unexpected end")
}

fn unescape(character: char) -> Option<char> {
    Some(match character {
        'a' => '\u{7}',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\u{b}',
        '\'' | '\\' => character,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn paths_lead_to_fields_and_entries() {
        let text = json!({"type": "string"});
        let map = json!({"type": "object", "additionalProperties": text});
        let schema = json!({"properties": {"spec": {"properties": {"a.b": text, "labels": map}}}});
        let check = |path| field_path(path, &schema);
        assert_eq!(check(""), Ok(None));
        assert_eq!(check(".spec.labels.x"), Ok(Some("spec.labels[x]".to_owned())));
        assert_eq!(check(".spec['a.b']"), Ok(Some("spec.a.b".to_owned())));
        assert_eq!(check(r".spec.labels['it\'s']"), Ok(Some("spec.labels[it's]".to_owned())));
        for wrong in ["spec", ".spec.no", ".spec[0]", ".spec['a.b", ".", ".spec.labels.x.y"] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }
}
