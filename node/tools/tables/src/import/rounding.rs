//! Whether a `float` or a `double` keeps the digits of a number.

use std::fmt::LowerExp;
use std::str::FromStr;

use super::spelling::shown;
use super::{Doubt, Flaw, Style};

/// The exact value of no double has more.
const DIGITS_MAX: usize = 767;
/// Of an integer of 64 bits.
const ID_DIGITS_MAX: usize = 20;

pub(super) trait Binary: FromStr + LowerExp + Into<f64> + Copy {
    const NAME: &str;
    /// It keeps each number with so many digits.
    const DIGITS: usize;
}

impl Binary for f32 {
    const NAME: &str = "float";
    const DIGITS: usize = Self::DIGITS as usize;
}

impl Binary for f64 {
    const NAME: &str = "double";
    const DIGITS: usize = Self::DIGITS as usize;
}

/// Refuses an integer that would be rounded, and doubts another number. `0.1` is kept, since it
/// comes back as that. So is `0.10000000000000001`, which has more digits of the same double.
pub(super) fn check<T: Binary>(text: &str, style: &Style) -> Result<(), Flaw> {
    let has_exponent = text.contains(['e', 'E']);
    if text.len() <= T::DIGITS && !has_exponent {
        return Ok(());
    }
    let is_finite = |it: &T| Into::<f64>::into(*it).is_finite();
    let Some(number) = text.parse().ok().filter(is_finite) else { return Ok(()) };
    let begins = |written: &str| {
        (1..=DIGITS_MAX).contains(&written.len())
            && digits(&format!("{number:.*e}", written.len() - 1)) == written
    };
    let written = digits(text);
    let is_kept = is_shortest(text, number) || begins(written.trim_end_matches('0'));
    let fraction = text.split_once('.').map(|(_, fraction)| fraction);
    // The zeros at its end may be digits of an id, or fill up those of a double.
    let may_be_id = fraction.is_none() && !has_exponent && written.len() <= ID_DIGITS_MAX;
    if is_kept && (!may_be_id || written.is_empty() || begins(&written)) {
        return Ok(());
    }
    let is_integer = !has_exponent && fraction.is_none_or(|it| it.bytes().all(|it| it == b'0'));
    let wide: f64 = number.into();
    let stored = if is_integer { format!("{wide:.0}") } else { format!("{number:e}") };
    let reading = format!(
        "{} would be rounded to {stored} in a {} (an integer type, Decimal, or a string inside a \
         Struct keeps all digits)",
        shown(text),
        T::NAME
    );
    if is_integer && !is_kept {
        Err(Flaw::new(reading))
    } else {
        style.confirm(Doubt::Rounding, reading)
    }
}

/// Whether the number is printed with the digits of the text that it was read from.
pub(super) fn is_shortest(text: &str, number: impl LowerExp) -> bool {
    digits(text).trim_end_matches('0') == digits(&format!("{number:e}"))
}

/// Before the exponent, from the first that is not 0.
fn digits(text: &str) -> String {
    let all = text.chars().take_while(|it| !matches!(it, 'e' | 'E')).filter(char::is_ascii_digit);
    all.skip_while(|it| *it == '0').collect()
}
