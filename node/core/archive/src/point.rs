//! A point in a log, as operators name it.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use balsa_engine::clock::wall_clock_ms;

/// The end of the year 9999.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

/// Right after the entry with this index, or after the last entry up to this log time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Point {
    Index(u64),
    Time(u64),
}

impl Point {
    /// Whether an entry with this index and log time lies before it.
    pub fn includes(self, index: u64, time_ms: u64) -> bool {
        match self {
            Self::Index(last) => index <= last,
            Self::Time(last_ms) => time_ms <= last_ms,
        }
    }

    /// The point before the entries of this index or time.
    pub fn before(self) -> Self {
        match self {
            Self::Index(index) => Self::Index(index.saturating_sub(1)),
            Self::Time(time_ms) => Self::Time(time_ms.saturating_sub(1)),
        }
    }
}

impl FromStr for Point {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let ago = || {
            let ago = humantime::parse_duration(text.strip_suffix("ago")?.trim()).ok()?;
            wall_clock_ms().checked_sub(ago.as_millis().try_into().ok()?)
        };
        let time = || parse_time(text).or_else(ago).map(Self::Time);
        text.parse().ok().map(Self::Index).or_else(time).ok_or(
            "write a log index, a time with its zone (2026-12-27T08:30:00Z, \
             2026-12-27T09:30:00+01:00), or one such as '2h ago'",
        )
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Index(index) => write!(f, "index {index}"),
            Self::Time(time_ms) => f.write_str(&precise(*time_ms)),
        }
    }
}

/// RFC 3339, with milliseconds.
pub fn precise(time_ms: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(time_ms.min(TIME_MS_MAX));
    humantime::format_rfc3339_millis(time).to_string()
}

/// RFC 3339. A time without a zone is refused: a guess could be hours off.
pub(crate) fn parse_time(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    let zone = text.get(19..)?.trim_start_matches(|c: char| c == '.' || c.is_ascii_digit());
    if zone.trim().is_empty() || !text.is_ascii() {
        return None;
    }
    let time: prost_types::Timestamp = text.parse().ok()?;
    let seconds = u64::try_from(time.seconds).ok()?;
    seconds.checked_mul(1000)?.checked_add(u64::try_from(time.nanos).ok()? / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_zone() {
        let time_ms = 1_700_000_000_000;
        for (text, point) in [
            ("17", Point::Index(17)),
            ("2023-11-14T22:13:20Z", Point::Time(time_ms)),
            ("2023-11-14t22:13:20.0129z", Point::Time(time_ms + 12)),
            ("2023-11-14 23:13:20+01:00", Point::Time(time_ms)),
            ("2023-11-14T18:43:20-03:30", Point::Time(time_ms)),
        ] {
            assert_eq!(text.parse(), Ok(point), "{text}");
        }
        let without = ["2023-11-14T22:13:20", "2023-11-14T22:13:20.5", "2023-11-14", "2h", "-1"];
        for text in without.into_iter().chain(["", "2023-02-30T00:00:00Z", "2023-11-14T22:13:20é"])
        {
            assert!(text.parse::<Point>().is_err(), "{text}");
        }
        let earliest = wall_clock_ms() - 7_200_000;
        let Ok(Point::Time(ago)) = "2h ago".parse() else { panic!() };
        assert!((earliest..=wall_clock_ms() - 7_200_000).contains(&ago));
    }
}
