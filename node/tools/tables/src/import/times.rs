//! Times and durations, as export, databases and spreadsheets spell them.

use std::borrow::Cow;

use prost_types::{Duration, Timestamp};

use super::spelling::is_not;
use super::{Flaw, Style};

/// In nanoseconds, as all numbers here.
const SECOND: i128 = 1_000_000_000;
const DAY: i128 = 86_400 * SECOND;
/// Protobuf's range: the years 1 to 9999.
const TIMES: std::ops::Range<i128> = -62_135_596_800 * SECOND..253_402_300_800 * SECOND;
const DURATIONS_END: i128 = 315_576_000_001 * SECOND;
/// As in Excel, a year of two digits is this one or one of the next 99.
const SHORT_YEARS_START: u16 = 1930;

/// `2026-12-27T08:30:00Z` or `2026-12-27 09:30:00.5+01`. If `is_utc`, also without zone or clock.
pub(super) fn time(cell: &str, style: &Style) -> Result<Timestamp, Flaw> {
    let wrong = || is_not(cell, "a time such as 2026-12-27 08:30:00+01, in the years 1 to 9999");
    let (day, rest) = split_day(cell);
    let (day, rest) = (date(day, style)?, in_24_hours(rest).ok_or_else(wrong)?);
    let (of_day, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-', ' ']).unwrap_or(rest.len()));
    let of_day = clock(of_day).filter(|it| *it < DAY).ok_or_else(wrong)?;
    let day = day.and_then(|(year, month, day)| Timestamp::date(year.into(), month, day).ok());
    let day = i128::from(day.ok_or_else(wrong)?.seconds) * SECOND;
    let time = day + of_day - offset(zone.trim()).ok_or_else(wrong)?;
    if !TIMES.contains(&time) {
        return Err(wrong());
    }
    if zone.is_empty() && !style.is_utc {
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

/// As `2026-12-27`. Spreadsheets and pandas may add midnight.
pub(super) fn only_day(cell: &str, style: &Style) -> Result<Option<String>, Flaw> {
    let (day, rest) = split_day(cell);
    let is_midnight = in_24_hours(rest).and_then(|it| clock(&it)) == Some(0);
    let date = date(day, style)?.filter(|_| is_midnight);
    Ok(date.map(|(year, month, day)| format!("{year:04}-{month:02}-{day:02}")))
}

/// The year of a date that has only two of its digits.
pub(super) fn guessed_year(cell: &str) -> Option<u16> {
    let (_, _, year) = year_last(split_day(cell).0)?;
    (year.len() == 2).then(|| whole_year(year))?
}

/// `8:30 PM` becomes `20:30`.
pub(super) fn in_24_hours(text: &str) -> Option<Cow<'_, str>> {
    let Some((before, after)) = text.split_once(['M', 'm']) else { return Some(text.into()) };
    let (hours, rest) = before.strip_suffix(['A', 'a', 'P', 'p'])?.trim_end().split_once(':')?;
    let hours = number(hours).filter(|it| (1..=12).contains(it))? % 12;
    let noon = if before.ends_with(['P', 'p']) { 12 } else { 0 };
    Some(format!("{}:{rest}{after}", hours + noon).into())
}

fn split_day(cell: &str) -> (&str, &str) {
    let (day, rest) = cell.trim().split_once(['T', 't', ' ']).unwrap_or((cell.trim(), "00:00"));
    (day.strip_suffix(',').unwrap_or(day), rest)
}

/// The year, the month and the day, which need not exist. Fails if their order is not known.
fn date(text: &str, style: &Style) -> Result<Option<(u16, u8, u8)>, Flaw> {
    let Some((first, second, year)) = year_last(text) else { return Ok(year_first(text)) };
    let is_certain =
        year.len() == 4 && (text.contains('.') || first == second || first.max(second) > 12);
    let is_day_first = style.is_day_first.or(is_certain.then(|| text.contains('.') || first > 12));
    let is_day_first = is_day_first.ok_or_else(|| {
        is_not(text, "clear: write it like 2026-12-27, or import with --date-order dmy or mdy")
    })?;
    let (month, day) = if is_day_first { (second, first) } else { (first, second) };
    Ok(whole_year(year).map(|year| (year, month, day)))
}

fn year_first(text: &str) -> Option<(u16, u8, u8)> {
    let (year, rest) = text.split_once(['-', '/']).filter(|(year, _)| year.len() == 4)?;
    let (month, day) = rest.split_once(['-', '/'])?;
    Some((year.parse().ok()?, month.parse().ok()?, day.parse().ok()?))
}

fn year_last(text: &str) -> Option<(u8, u8, &str)> {
    let (first, rest) = text.split_once(['.', '/', '-']).filter(|(first, _)| first.len() <= 2)?;
    let (second, year) = rest.split_once(&text[first.len()..=first.len()])?;
    let is_year = matches!(year.len(), 2 | 4) && number(year).is_some();
    is_year.then_some((first.parse().ok()?, second.parse().ok()?, year))
}

fn whole_year(year: &str) -> Option<u16> {
    let number: u16 = year.parse().ok()?;
    let in_window = || SHORT_YEARS_START + (number + 100 - SHORT_YEARS_START % 100) % 100;
    Some(if year.len() == 2 { in_window() } else { number })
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
