//! Days, times and durations, as export, databases and spreadsheets spell them.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::{SignedDuration, Span, SpanRelativeTo};
use prost_types::{Duration, Timestamp};

use super::spelling::{is_not, shown};
use super::survey::Fit;
use super::{Doubt, Flaw, Style};

const YEAR_FIRST: [&str; 3] = ["%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d"];
const DAY_FIRST: [&str; 3] = ["%d.%m.%Y", "%d/%m/%Y", "%d-%m-%Y"];
const MONTH_FIRST: [&str; 3] = ["%m/%d/%Y", "%m-%d-%Y", "%m.%d.%Y"];
const CLOCKS_24: [&str; 2] = ["%H:%M:%S%.f", "%H:%M"];
const CLOCKS_12: [&str; 2] = ["%I:%M:%S%.f %p", "%I:%M %p"];

/// In English, German, French, Spanish, Italian, Portuguese and Dutch. jiff knows only English.
const MONTHS: [&str; 12] = [
    "january januar jänner janvier enero gennaio janeiro januari",
    "february februar février febrero febbraio fevereiro februari",
    "march märz mrz mars marzo março maart mrt",
    "april avril abril aprile",
    "may mai mayo maggio maio mei",
    "june juni juin junio giugno junho",
    "july juli juillet julio luglio julho",
    "august août agosto augustus",
    "september septembre septiembre settembre setembro",
    "october oktober octobre octubre ottobre outubro",
    "november novembre noviembre novembro",
    "december dezember décembre diciembre dicembre dezembro",
];
/// Words between the parts of a date, as in `3rd of May` and `3 de mayo`.
const FILLERS: [&str; 7] = ["st", "nd", "rd", "th", "of", "er", "de"];

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// Protobuf's ranges, in seconds. Its times are in the years 1 to 9999.
const TIMES: std::ops::Range<i64> = -62_135_596_800..253_402_300_800;
const DURATION_MAX: u64 = 315_576_000_000;
/// As in Excel, a year of two digits is this one or one of the next 99.
const SHORT_YEARS_START: i16 = 1930;

/// `2026-12-27T08:30:00Z` or `2026-12-27 09:30:00.5+01`. If `is_utc`, also without zone or clock.
pub(super) fn time(cell: &str, style: &Style) -> Result<Timestamp, Flaw> {
    if let Some(seconds) = whole_seconds_in_utc(cell) {
        return Ok(Timestamp { seconds, nanos: 0 });
    }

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

/// Since 1970, if the cell is exactly like `2026-12-27T08:30:00Z`. Trying formats takes far longer.
fn whole_seconds_in_utc(cell: &str) -> Option<i64> {
    const PATTERN: &[u8] = b"0000-00-00T00:00:00Z";
    let shape = cell.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    if !shape.eq(PATTERN.iter().copied()) {
        return None;
    }

    let part = |at: usize| cell[at..at + 2].parse().ok();
    let date = Date::new(cell[..4].parse().ok()?, part(5)?, part(8)?).ok()?;
    let clock = Time::new(part(11)?, part(14)?, part(17)?, 0).ok()?;
    let seconds = date.to_datetime(clock).duration_since(EPOCH).as_secs();
    TIMES.contains(&seconds).then_some(seconds)
}

/// `-1.500s`, `P1DT2H` or `2 days 03:00:00`. A day has 24 hours.
pub(super) fn duration(cell: &str) -> Result<Duration, Flaw> {
    // In PostgreSQL's `-1 days +02:00:00`, each part has its sign.
    let text = cell.trim();
    let (first, second) = text.split_at(text.find(" +").or(text.find(" -")).unwrap_or(text.len()));
    let second = if second.is_empty() { Some(SignedDuration::ZERO) } else { span(second.trim()) };

    let total = span(first).zip(second).and_then(|(first, second)| first.checked_add(second));
    let total = total.filter(|total| total.as_secs().unsigned_abs() <= DURATION_MAX);
    let total = total.ok_or_else(|| is_not(cell, "a duration such as 1.5s or 2 days 03:00:00"))?;
    Ok(Duration { seconds: total.as_secs(), nanos: total.subsec_nanos() })
}

/// `None` also where jiff's reading is one of two. `1,500s` may have thousands, and the minus of
/// `-1 day, 23:00:00` may belong only to the day.
fn span(text: &str) -> Option<SignedDuration> {
    let has_comma = text.matches(',').count() > text.matches(", ").count();
    let after_days = text.split_once("day").map_or("", |(_, rest)| rest.trim_start_matches('s'));
    if has_comma || text.ends_with("ago") || (text.starts_with('-') && !after_days.is_empty()) {
        return None;
    }
    let with_days =
        || text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok();
    text.parse().ok().or_else(with_days)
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
    let has_year_first = cell.bytes().take(4).all(|byte| byte.is_ascii_digit());
    if has_year_first && let Some((parts, rest)) = parse(&YEAR_FIRST, cell) {
        return Ok(parts.to_date().ok().map(|date| (date, rest)));
    }

    let formats = match style.is_day_first.map(Fit::Only).or_else(|| fit_of_day_first(cell)) {
        Some(Fit::Only(false)) => &MONTH_FIRST,
        Some(Fit::Only(true)) | None => &DAY_FIRST,
        Some(Fit::Both) => {
            let remedy = "clear: write it like 2026-12-27, or import with --date-order dmy or mdy";
            return Err(is_not(cell, remedy));
        }
    };
    let Some(day) = day(formats, cell).or_else(|| named_day(cell)) else { return Ok(None) };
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

/// A date with the name of its month, such as `3. Dez. 2026` or `Thursday, December 3rd, 2026`.
fn named_day(cell: &str) -> Option<Day<'_>> {
    let weekday = parse(&["%A", "%a"], cell);
    let mut rest = weekday.as_ref().map_or(cell, |(_, rest)| rest);
    let mut words = Vec::new();
    while words.len() < 3 {
        rest = rest.trim_start_matches(|mark: char| mark.is_whitespace() || ",./-".contains(mark));
        let digits = rest.find(|next: char| !next.is_ascii_digit()).unwrap_or(rest.len());
        let letters = rest.find(|next: char| !next.is_alphabetic()).unwrap_or(rest.len());
        let (word, after) = rest.split_at(digits.max(letters));
        if !FILLERS.iter().any(|filler| filler.eq_ignore_ascii_case(word)) {
            words.push(word);
        }
        rest = after;
    }

    let (day_of_month, name, year) = match words[..] {
        [name, day, year] if month(name).is_some() => (day, name, year),
        [year, name, day] if year.len() == 4 => (day, name, year),
        _ => (words[0], words[1], words[2]),
    };
    let in_numbers = format!("{day_of_month}/{}/{year}", month(name)?);
    let Day { date, has_short_year, .. } = day(&DAY_FIRST, &in_numbers)?;

    let has_weekday = weekday.is_none_or(|(parts, _)| parts.weekday() == Some(date.weekday()));
    has_weekday.then_some(Day { date, has_short_year, rest })
}

/// The number of the only month whose name begins with this word.
fn month(word: &str) -> Option<usize> {
    let word = word.to_lowercase();
    let fits =
        |names: &str| word.len() >= 3 && names.split(' ').any(|name| name.starts_with(&word));
    let mut fitting = (1..).zip(MONTHS).filter(|(_, names)| fits(names));
    fitting.next().filter(|_| fitting.next().is_none()).map(|(number, _)| number)
}

/// The time of day after a date, and the text after it. Without a time, it is midnight.
fn clock(text: &str) -> Option<(Time, &str)> {
    if text.is_empty() {
        return Some((Time::midnight(), ""));
    }
    let text = text.strip_prefix(" at ").unwrap_or(text).trim_start_matches(['T', 't', ',', ' ']);
    let formats = if text.contains(['A', 'a', 'P', 'p']) { &CLOCKS_12 } else { &CLOCKS_24 };
    let (parts, rest) = parse(formats, text)?;

    // jiff would turn a leap second into the second before it.
    (!text.contains(":60")).then_some((parts.to_time().ok()?, rest.trim_start()))
}

/// In seconds.
fn offset(zone: &str) -> Option<i32> {
    if matches!(zone, "" | "Z" | "z" | "UTC" | "GMT") {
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
