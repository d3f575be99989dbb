//! The idempotency keys of sequences.
//!
//! They contain spaces, which other keys must not. So a node without sequences refuses them, and
//! never runs one as an opaque key.

/// How far a command's number may be ahead of its client's first open one.
const AHEAD_MAX: u64 = 31;

/// An idempotency key that belongs to a sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SequenceKey {
    /// Random, and chosen by the client.
    pub id: [u8; 16],
    /// `None`: the call opens the sequence, and runs nothing.
    pub place: Option<Place>,
}

/// The place of a command in its sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The log index at which the sequence was opened.
    pub opened: u64,
    /// From 0.
    pub number: u64,
    /// The client no longer waits for commands below this number.
    pub first_open: u64,
}

impl SequenceKey {
    /// Reads `sequence ID` or `sequence ID OPENED NUMBER FIRST_OPEN`. What counts as such a key
    /// must never change.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.strip_prefix("sequence ")?.split(' ');
        let id = words
            .next()
            .filter(|id| id.len() == 32 && id.bytes().all(|it| it.is_ascii_hexdigit()))?;
        let id = u128::from_str_radix(id, 16).ok()?.to_be_bytes();
        let number = |word: &str| {
            let is_plain = word.len() <= 19 && word.bytes().all(|it| it.is_ascii_digit());
            word.parse::<u64>().ok().filter(|_| is_plain)
        };
        match words.take(4).map(number).collect::<Option<Vec<_>>>()?[..] {
            [] => Some(Self { id, place: None }),
            [opened, number, first_open] if number.checked_sub(first_open)? <= AHEAD_MAX => {
                Some(Self { id, place: Some(Place { opened, number, first_open }) })
            }
            _ => None,
        }
    }
}

impl std::fmt::Display for SequenceKey {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "sequence {:032x}", u128::from_be_bytes(self.id))?;
        self.place.map_or(Ok(()), |Place { opened, number, first_open }| {
            write!(out, " {opened} {number} {first_open}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_two_forms_of_sequence_keys_are_accepted() {
        let id = "0123456789abcdef0123456789abcdef";
        for rest in ["", " 7 0 0", " 7 40 9"] {
            let text = format!("sequence {id}{rest}");
            assert_eq!(SequenceKey::parse(&text).unwrap().to_string(), text);
        }
        for rest in [" ", "0", " 7 0", " 7 0 0 0", " 7 0 1", " 7 32 0", " 7 +1 0", " 7  1 0"] {
            assert_eq!(SequenceKey::parse(&format!("sequence {id}{rest}")), None, "{rest:?}");
        }
        assert_eq!(SequenceKey::parse(&format!("sequence +{}", &id[1..])), None);
    }
}
