//! Days, times and durations, as export, databases and spreadsheets spell them.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime::BrokenDownTime;
use prost_types::{Duration, Timestamp};

use super::spelling::{is_not, shown};
use super::survey::Fit;
use super::{Doubt, Flaw, Style};

const YEAR_FIRST: [&str; 2] = ["%Y-%m-%d", "%Y/%m/%d"];
const DAY_FIRST: [&str; 3] = ["%d.%m.%Y", "%d/%m/%Y", "%d-%m-%Y"];
const MONTH_FIRST: [&str; 3] = ["%m/%d/%Y", "%m-%d-%Y", "%m.%d.%Y"];
const MONTH_NAMES: [&str; 7] =
    ["%d %b %Y", "%d %B %Y", "%d-%b-%Y", "%b %d, %Y", "%B %d, %Y", "%b %d %Y", "%B %d %Y"];
const CLOCKS_24: [&str; 2] = ["%H:%M:%S%.f", "%H:%M"];
const CLOCKS_12: [&str; 2] = ["%I:%M:%S%.f %p", "%I:%M %p"];

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// Protobuf's ranges, in seconds. Its times are in the years 1 to 9999.
const TIMES: std::ops::Range<i64> = -62_135_596_800..253_402_300_800;
const DURATION_MAX: u64 = 315_576_000_000;
/// As in Excel, a year of two digits is this one or one of the next 99.
const SHORT_YEARS_START: i16 = 1930;

/// `2026-12-27T08:30:00Z` or `2026-12-27 09:30:00.5+01`. If `is_utc`, also without zone or clock.
pub(super) fn time(cell: &str, style: &Style) -> Result<Timestamp, Flaw> {
    let wrong = || is_not(cell, "a time such as 2026-12-27 08:30:00+01, in the years 1 to 9999");
    let (date, rest) = date(cell.trim(), style)?.ok_or_else(wrong)?;
    let (clock, zone) = clock(rest).ok_or_else(wrong)?;
    let offset = offset(zone).ok_or_else(wrong)?;
    if zone.is_empty() && !style.is_utc {
        return Err(is_not(cell, "a time with a zone; add one, or pass --utc"));
    }

    // The timestamps of jiff end a day before those of protobuf.
    let nanos = date.to_datetime(clock).duration_since(EPOCH).as_nanos();
    let seconds = nanos.div_euclid(NANOS_PER_SECOND) as i64 - i64::from(offset);
    let nanos = nanos.rem_euclid(NANOS_PER_SECOND) as i32;
    TIMES.contains(&seconds).then_some(Timestamp { seconds, nanos }).ok_or_else(wrong)
}

/// `-1.500s` or `2 days 03:00:00`. In PostgreSQL's `-1 days +02:00:00`, each part has its sign.
pub(super) fn duration(cell: &str) -> Result<Duration, Flaw> {
    let (days, rest) = match cell.trim().split_once(" day") {
        Some((days, rest)) => (Some(days), rest.strip_prefix('s').unwrap_or(rest)),
        None => (None, cell),
    };
    let rest = match rest.trim() {
        "" => days.and(Some(SignedDuration::ZERO)),
        // jiff would read a comma as the decimal mark, and apply `ago` only to this part.
        rest if rest.contains(',') || rest.ends_with("ago") => None,
        rest => rest.parse().ok(),
    };

    let days = days
        .unwrap_or("0")
        .parse::<i32>()
        .ok()
        .map(|days| SignedDuration::from_hours(24 * i64::from(days)));
    let total = days.zip(rest).and_then(|(days, rest)| days.checked_add(rest));
    let total = total.filter(|total| total.as_secs().unsigned_abs() <= DURATION_MAX);
    let total = total.ok_or_else(|| is_not(cell, "a duration such as 1.5s or 2 days 03:00:00"))?;
    Ok(Duration { seconds: total.as_secs(), nanos: total.subsec_nanos() })
}

/// As `2026-12-27`. Spreadsheets and pandas may add midnight.
pub(super) fn only_day(cell: &str, style: &Style) -> Result<Option<String>, Flaw> {
    let found = date(cell.trim(), style)?;
    let found = found.filter(|(_, rest)| clock(rest) == Some((Time::midnight(), "")));
    Ok(found.map(|(date, _)| date.to_string()))
}

/// `8:30 PM` becomes `20:30:00`.
pub(super) fn only_clock(cell: &str) -> Option<String> {
    let (clock, rest) = clock(cell)?;
    (rest.is_empty() && !cell.is_empty()).then(|| clock.to_string())
}

/// Whether the cell begins with a number and a point, as `01.02.2026` does.
pub(super) fn is_dotted(cell: &str) -> bool {
    first_mark(cell) == Some(b'.')
}

fn first_mark(cell: &str) -> Option<u8> {
    cell.trim().bytes().take(3).find(|byte| b"./-".contains(byte))
}

/// Whether the day comes before the month. With points, as in `01.02.2026`, it does.
pub(super) fn fit_of_day_first(cell: &str) -> Option<Fit> {
    let cell = cell.trim();
    let mark = first_mark(cell)?;
    let read = |formats| day(formats, cell).map(|day| day.date);
    match (read(&DAY_FIRST), read(&MONTH_FIRST)) {
        (day_first, _) if mark == b'.' => day_first.map(|_| Fit::Only(true)),
        (Some(one), Some(other)) => (one != other).then_some(Fit::Both),
        (None, None) => None,
        (day_first, _) => Some(Fit::Only(day_first.is_some())),
    }
}

/// The date at the start of a cell, and the text after it. Fails if the date has two readings.
fn date<'a>(cell: &'a str, style: &Style) -> Result<Option<(Date, &'a str)>, Flaw> {
    if cell.bytes().take(4).all(|byte| byte.is_ascii_digit()) {
        return Ok(
            parse(&YEAR_FIRST, cell).and_then(|(parts, rest)| Some((parts.to_date().ok()?, rest)))
        );
    }

    let formats = match style.is_day_first.map(Fit::Only).or_else(|| fit_of_day_first(cell)) {
        Some(Fit::Only(false)) => &MONTH_FIRST,
        Some(Fit::Only(true)) | None => &DAY_FIRST,
        Some(Fit::Both) => {
            let remedy = "clear: write it like 2026-12-27, or import with --date-order dmy or mdy";
            return Err(is_not(cell, remedy));
        }
    };
    let Some(day) = day(formats, cell).or_else(|| day(&MONTH_NAMES, cell)) else { return Ok(None) };
    if day.has_short_year {
        let reading = format_args!("{} may be {}", shown(cell), day.date);
        style.confirm(Doubt::ShortYears, reading)?;
    }
    Ok(Some((day.date, day.rest)))
}

struct Day<'a> {
    date: Date,
    has_short_year: bool,
    rest: &'a str,
}

/// A date that ends with its year, of two or four digits.
fn day<'a>(formats: &[&str], cell: &'a str) -> Option<Day<'a>> {
    let (mut parts, rest) = parse(formats, cell)?;
    let year = parts.year()?;
    let digits = cell[..cell.len() - rest.len()].bytes().rev().take_while(u8::is_ascii_digit);
    let has_short_year = match (digits.count(), year) {
        (2, 0..) => true,
        (4, 1000..) => false,
        _ => return None,
    };

    if has_short_year {
        let in_window = SHORT_YEARS_START + (year - SHORT_YEARS_START).rem_euclid(100);
        parts.set_year(Some(in_window)).ok()?;
    }
    Some(Day { date: parts.to_date().ok()?, has_short_year, rest })
}

/// The time of day after a date, and the text after it. Without a time, it is midnight.
fn clock(text: &str) -> Option<(Time, &str)> {
    if text.is_empty() {
        return Some((Time::midnight(), ""));
    }
    let formats = if text.contains(['M', 'm']) { &CLOCKS_12 } else { &CLOCKS_24 };
    let (parts, rest) = parse(formats, text.trim_start_matches(['T', 't', ',', ' ']))?;

    // jiff would turn a leap second into the second before it.
    (!text.contains(":60")).then_some((parts.to_time().ok()?, rest.trim_start()))
}

/// In seconds.
fn offset(zone: &str) -> Option<i32> {
    if matches!(zone, "" | "Z" | "z" | "UTC") {
        return Some(0);
    }
    let mut parsed = ["%:::z", "%z"].iter().map(|format| BrokenDownTime::parse(format, zone));
    Some(parsed.find_map(Result::ok)?.offset()?.seconds())
}

/// By the first format that fits the start of the text. Also returns the rest.
fn parse<'a>(formats: &[&str], text: &'a str) -> Option<(BrokenDownTime, &'a str)> {
    formats.iter().find_map(|format| {
        let (parts, length) = BrokenDownTime::parse_prefix(format, text).ok()?;
        let rest = text.get(length..)?;
        (!rest.starts_with(|next: char| next.is_ascii_digit())).then_some((parts, rest))
    })
}
