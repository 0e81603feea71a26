//! The part of XML that S3's answers need: elements without attributes, and their text.

/// The contents of all elements with a name, which must not be nested.
pub(super) fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let (open, close, mut rest) = (format!("<{name}>"), format!("</{name}>"), xml);
    std::iter::from_fn(move || {
        let (contents, after) = rest.split_once(&open)?.1.split_once(&close)?;
        rest = after;
        Some(contents)
    })
}

/// The text of the first element with a name.
pub(super) fn text(xml: &str, name: &str) -> Option<String> {
    let mut pieces = elements(xml, name).next()?.split('&');
    let mut text = pieces.next()?.to_owned();
    for piece in pieces {
        let (entity, rest) = piece.split_once(';')?;
        text.push(character(entity)?);
        text.push_str(rest);
    }
    Some(text)
}

fn character(entity: &str) -> Option<char> {
    match entity {
        "amp" => Some('&'),
        "apos" => Some('\''),
        "gt" => Some('>'),
        "lt" => Some('<'),
        "quot" => Some('"'),
        _ => char::from_u32(match entity.strip_prefix("#x") {
            Some(digits) => u32::from_str_radix(digits, 16).ok()?,
            None => entity.strip_prefix('#')?.parse().ok()?,
        }),
    }
}

/// A text as the contents of an element.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_found_and_unescaped() {
        let xml = "<R x=\"y\"><KeyCount>2</KeyCount><C><Key>a&amp;lt;&#34;&#xfc;</Key></C>\
                   <C><Key>&bad;</Key></C><C><Key>cut";
        let keys: Vec<_> = elements(xml, "C").map(|element| text(element, "Key")).collect();
        assert_eq!(keys, [Some("a&lt;\"ü".to_owned()), None]);
        assert_eq!(text(&format!("<a>{}</a>", escape("<&>")), "a").unwrap(), "<&>");
    }
}
