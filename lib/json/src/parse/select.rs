//! Parses only some members of a document. The rest is checked, but nothing is built of it.

use super::{DEPTH_MAX, Parser};
use crate::{Map, Value, write::plain_length};

impl Value {
    /// Parses the members at some paths of names, with the objects that lead to them. The result may
    /// have others, too.
    pub fn parse_paths<N: AsRef<str>>(
        json: &[u8],
        paths: &[&[N]],
    ) -> Result<Value, serde_json::Error> {
        let selected = || {
            // A bit for each path; with too many, everything is parsed.
            let all = 1_u64.checked_shl(paths.len().try_into().ok()?)? - 1;
            let mut parser = Parser::new(json)?;
            let value = parser.select(paths, all, 0)?;
            parser.peek().is_none().then_some(value)
        };
        selected().map_or_else(|| Value::parse(json), Ok)
    }
}

impl Parser<'_> {
    /// The parts of the next value that the paths in the bit mask `wanted` lead to.
    fn select<N: AsRef<str>>(
        &mut self,
        paths: &[&[N]],
        wanted: u64,
        depth: usize,
    ) -> Option<Value> {
        let each = || (0..paths.len()).filter(move |at| wanted & (1 << at) != 0);
        if self.peek()? != b'{' || each().any(|at| paths[at].len() == depth) {
            return self.value(depth);
        }
        let mut map = Map::new();
        self.members(|parser| {
            let key = parser.string()?;
            parser.accept(b':').then_some(())?;
            let passing = each().filter(|at| key == paths[*at][depth].as_ref());
            match passing.fold(0, |mask, at| mask | (1 << at)) {
                0 => parser.skip(depth + 1)?,
                passing => drop(map.insert(key, parser.select(paths, passing, depth + 1)?)),
            }
            Some(())
        })?;
        Some(Value::Object(map))
    }

    fn skip(&mut self, depth: usize) -> Option<()> {
        match self.peek()? {
            b'"' => self.skip_string(),
            b'{' if depth < DEPTH_MAX => self.members(|parser| {
                parser.skip_string()?;
                parser.accept(b':').then_some(())?;
                parser.skip(depth + 1)
            }),
            b'[' if depth < DEPTH_MAX => self.items(|parser| parser.skip(depth + 1)),
            _ => self.value(depth).map(drop),
        }
    }

    #[inline]
    fn skip_string(&mut self) -> Option<()> {
        let (bytes, mut end) = (self.text.as_bytes(), self.at + 1);
        loop {
            end += plain_length(&bytes[end..]);
            match &bytes[end..] {
                [b'"', ..] => break,
                [b'\\', b'"' | b'\\' | b'n', ..] => end += 2,
                _ => return self.string().map(drop),
            }
        }
        self.at = end + 1;
        Some(())
    }
}
