//! What a field is about, guessed from its name. Fields with a common topic share values.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Topics are hashes below this. A collision only makes a draw less apt.
pub(super) const TOPICS: usize = 4096;
/// Names that say little without that of their message.
const PLAIN: [&str; 5] = ["id", "name", "number", "key", "uuid"];
const TIMES: [&str; 8] = ["ms", "milli", "second", "sec", "ttl", "timeout", "at", "time"];

/// Values of one class can stand in for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Text,
    Number,
    /// A number that is a duration or a point in time.
    Time,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Topics {
    /// The whole name, its last word, and what it identifies. They can be equal.
    pub(super) names: [u16; 3],
    pub(super) class: Class,
}

impl Topics {
    /// Relates `order_id`, `orders` and the `id` of an `Order` or a `CreateOrderResponse`.
    pub(super) fn of(message: &str, field: &str, is_text: bool) -> Self {
        let own = words(field);
        let (whole, last) = (own.concat(), own.last().map_or("", String::as_str));
        let topic = |word: &str| {
            (xxh3_64_with_seed(word.as_bytes(), u64::from(is_text)) % TOPICS as u64) as u16
        };
        if !is_text && TIMES.contains(&last) {
            return Self { names: [topic(&whole); 3], class: Class::Time };
        }
        let mut owners = words(message);
        owners.retain(|word| !["request", "response", "reply"].contains(&word.as_str()));
        let owner = own.iter().rev().nth(1).or(owners.last()).filter(|_| PLAIN.contains(&last));
        Self {
            names: [topic(&whole), topic(last), topic(owner.unwrap_or(&whole))],
            class: if is_text { Class::Text } else { Class::Number },
        }
    }

    pub(super) fn meets(&self, other: &Self) -> bool {
        self.class == other.class && self.names.iter().any(|name| other.names.contains(name))
    }

    /// A small set of them, to compare whole messages.
    pub(super) fn mask(&self) -> u128 {
        let [whole, last, owner] = self.names;
        (1 << (whole % 128)) | (1 << (last % 128)) | (1 << (owner % 128))
    }
}

/// The words of a name in snake or camel case, in lower case and without the plural's s.
pub(crate) fn words(name: &str) -> Vec<String> {
    let (mut spaced, mut was_lower) = (String::new(), false);
    for letter in name.chars() {
        if was_lower && letter.is_ascii_uppercase() {
            spaced.push('_');
        }
        was_lower = letter.is_ascii_lowercase();
        spaced.push(letter.to_ascii_lowercase());
    }
    let words = spaced.split('_');
    words.map(|it| it.strip_suffix('s').filter(|it| it.len() > 1).unwrap_or(it).into()).collect()
}
