//! Times and durations, as export and PostgreSQL spell them.

use prost_types::{Duration, Timestamp};

use super::Flaw;
use super::spelling::is_not;

/// In nanoseconds, as all numbers here.
const SECOND: i128 = 1_000_000_000;
const DAY: i128 = 86_400 * SECOND;
/// Protobuf's range: the years 1 to 9999.
const TIMES: std::ops::Range<i128> = -62_135_596_800 * SECOND..253_402_300_800 * SECOND;
const DURATIONS_END: i128 = 315_576_000_001 * SECOND;

/// `2026-12-27T08:30:00Z` or `2026-12-27 09:30:00.5+01`. If `is_utc`, also without zone or clock.
pub(super) fn time(cell: &str, is_utc: bool) -> Result<Timestamp, Flaw> {
    let wrong = || is_not(cell, "a time such as 2026-12-27 08:30:00+01, in the years 1 to 9999");
    let text = cell.trim();
    let (day, rest) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
    let (of_day, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-', ' ']).unwrap_or(rest.len()));
    let of_day = clock(of_day).filter(|it| *it < DAY).ok_or_else(wrong)?;
    let time = date(day).ok_or_else(wrong)? + of_day - offset(zone.trim()).ok_or_else(wrong)?;
    if !TIMES.contains(&time) {
        return Err(wrong());
    }
    if zone.is_empty() && !is_utc {
        return Err(is_not(cell, "a time with a zone; add one, or pass --utc"));
    }
    Ok(Timestamp { seconds: time.div_euclid(SECOND) as i64, nanos: time.rem_euclid(SECOND) as i32 })
}

/// `-1.500s` or `2 days 03:00:00`.
pub(super) fn duration(cell: &str) -> Result<Duration, Flaw> {
    let days = |text| signed(text, number).map(|days| days * DAY);
    let total = match cell.split_whitespace().collect::<Vec<_>>()[..] {
        [text] => {
            text.strip_suffix('s').map_or_else(|| signed(text, clock), |it| signed(it, seconds))
        }
        [count, "day" | "days"] => days(count),
        [count, "day" | "days", rest] => days(count).zip(signed(rest, clock)).map(|(a, b)| a + b),
        _ => None,
    };
    // 1:30 can be hours or minutes.
    let total = total.filter(|it| it.abs() < DURATIONS_END && cell.matches(':').count() != 1);
    let total = total.ok_or_else(|| is_not(cell, "a duration such as 1.5s or 2 days 03:00:00"))?;
    Ok(Duration { seconds: (total / SECOND) as i64, nanos: (total % SECOND) as i32 })
}

fn date(text: &str) -> Option<i128> {
    let (year, rest) = text.split_once(['-', '/']).filter(|(year, _)| year.len() == 4)?;
    let (month, day) = rest.split_once(['-', '/'])?;
    let date = Timestamp::date(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok()?;
    Some(i128::from(date.seconds) * SECOND)
}

fn offset(zone: &str) -> Option<i128> {
    if matches!(zone, "" | "Z" | "z" | "UTC") {
        return Some(0);
    }
    let offset = signed(zone, |text| match text.len() {
        2 => Some(number(text)? * 3600 * SECOND),
        4 => clock(&format!("{}:{}", text.get(..2)?, text.get(2..)?)),
        _ => clock(text),
    });
    offset.filter(|it| it.abs() < DAY && zone.starts_with(['+', '-']))
}

/// Hours, minutes, and perhaps seconds.
fn clock(text: &str) -> Option<i128> {
    let (hours, rest) = text.split_once(':')?;
    let (minutes, rest) = rest.split_once(':').unwrap_or((rest, "0"));
    let minutes = number(hours)? * 60 + number(minutes).filter(|it| *it < 60)?;
    Some(minutes * 60 * SECOND + seconds(rest).filter(|it| *it < 60 * SECOND)?)
}

fn seconds(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let scale = 10_i128.pow(9_usize.checked_sub(fraction.len())? as u32);
    Some(number(whole)? * SECOND + number(fraction)? * scale)
}

fn signed(text: &str, read: impl Fn(&str) -> Option<i128>) -> Option<i128> {
    match text.strip_prefix('-') {
        Some(rest) => read(rest).map(|it| -it),
        None => read(text.strip_prefix('+').unwrap_or(text)),
    }
}

fn number(text: &str) -> Option<i128> {
    text.parse::<u64>().ok().filter(|_| !text.starts_with('+')).map(i128::from)
}
