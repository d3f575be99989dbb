//! The path of a REST rule.
//!
//! A template has fields of the request: `/v1/{name}`, `/v1/{name=shelves/*/books/*}` or
//! `/v1/files/{path=**}`, and possibly an action: `/v1/{name}:archive`.

use std::cmp::Reverse;
use std::ops::Range;

use percent_encoding::percent_decode_str;

/// A path with fields.
#[derive(Debug)]
pub(super) struct Template {
    pub(super) segments: Vec<Segment>,
    /// With its colon.
    pub(super) action: String,
    /// Each field, and the segments that it covers.
    pub(super) fields: Vec<(String, Range<usize>)>,
}

/// The part of a path between two slashes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Segment {
    Text(String),
    /// `*`
    One,
    /// `**`: all that follow.
    Rest,
}

impl Segment {
    /// As in a template.
    pub(super) fn pattern(&self) -> &str {
        match self {
            Self::Text(text) => text,
            Self::One => "*",
            Self::Rest => "**",
        }
    }
}

impl Template {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (mut rest, action) = match text.rfind(':') {
            Some(at) if !text[at..].contains(['/', '}']) => text.split_at(at),
            _ => (text, ""),
        };
        if !rest.starts_with('/') {
            return Err("a path begins with `/`");
        }
        let (mut segments, mut fields) = (Vec::new(), Vec::new());
        while !rest.is_empty() {
            rest = rest.strip_prefix('/').ok_or("only `/` or `:action` can follow a field")?;
            let end = rest.find('/').unwrap_or(rest.len());
            let (mut pattern, mut behind) = rest.split_at(end);
            let begin = segments.len();
            if let Some(field) = rest.strip_prefix('{') {
                let name;
                (pattern, behind) = field.split_once('}').ok_or("a `}` is missing")?;
                (name, pattern) = pattern.split_once('=').unwrap_or((pattern, "*"));
                fields.push((name.to_owned(), begin..begin + pattern.split('/').count()));
            }
            segments.extend(pattern.split('/').map(|segment| match segment {
                "*" => Segment::One,
                "**" => Segment::Rest,
                text => Segment::Text(text.to_owned()),
            }));
            rest = behind;
        }
        if segments.iter().rev().skip(1).any(|segment| *segment == Segment::Rest) {
            return Err("`**` can only be the last segment");
        }
        Ok(Self { segments, action: action.to_owned(), fields })
    }

    /// A character outside of the fields that clients do not send in a path.
    pub(super) fn stray_character(&self) -> Option<char> {
        let texts = self.segments.iter().map(Segment::pattern).chain([&*self.action]);
        texts.flat_map(str::chars).find(|it| !it.is_ascii_graphic() || "?#{}".contains(*it))
    }

    /// More specific templates come first.
    pub(super) fn order(&self) -> impl Ord + use<> {
        let segments = self.segments.iter().map(|segment| match segment {
            Segment::Text(_) => 0,
            Segment::One => 1,
            Segment::Rest => 2,
        });
        (Reverse(self.action.len()), segments.collect::<Vec<_>>())
    }

    /// The fields in a path, if it matches.
    pub(super) fn values(&self, path: &str) -> Option<Vec<(String, String)>> {
        let is_open = self.segments.last() == Some(&Segment::Rest);
        let fixed = self.segments.len() - usize::from(is_open);
        let path = path.strip_suffix(&*self.action)?.strip_prefix('/')?;
        // A path can have many more slashes than this.
        let parts: Vec<_> = path.splitn(fixed + 1, '/').collect();
        let fits = |(segment, part): (&Segment, &&str)| match segment {
            Segment::Text(text) => text == part,
            Segment::One => !part.is_empty(),
            Segment::Rest => true,
        };
        if parts.len() < fixed
            || !is_open && parts.len() > fixed
            || !self.segments.iter().zip(&parts).all(fits)
        {
            return None;
        }
        let field = |(name, range): &(String, Range<usize>)| {
            let end = if range.end > fixed { parts.len() } else { range.end };
            let mut value = parts[range.start..end].join("/");
            if range.len() > 1 || range.end > fixed {
                // Decoded, these would add segments that the template has not matched.
                value = value.replace("%2F", "%252F").replace("%2f", "%252f");
            }
            Some((name.clone(), percent_decode_str(&value).decode_utf8().ok()?.into_owned()))
        };
        self.fields.iter().map(field).collect()
    }
}
