//! What may follow the amount in the text of a `Money`.
//!
//! It must not hold a part of the amount, as in `25 000 SEK`, `5 kEUR` or `5 million euros`. So
//! only three plain forms are accepted. The object of a `Money` takes any other currency.

/// How the words begin that multiply an amount.
const MULTIPLIERS: &str = "hundred thousand grand lakh crore mio mln mrd tsd tkr tausend tusen \
    milli millo millón milio milia milj milhõ billion trillion kilo mega micro keur meur teur";

/// Whether the text is a code such as `EUR`, a sign such as `€`, or a name such as `gold coins`.
pub fn is_currency(text: &str) -> bool {
    (is_code(text) || is_sign(text) || is_name(text)) && !text.split(' ').any(is_multiplier)
}

/// Three capitals, or a longer code such as `USDT` that cannot be read like `MEUR` or `EURK`.
fn is_code(text: &str) -> bool {
    let may_be_scaled =
        text.starts_with(['K', 'M', 'G', 'B', 'T']) || text.ends_with(['K', 'M', 'B']);
    text.bytes().all(|byte| byte.is_ascii_uppercase())
        && (text.len() == 3 || matches!(text.len(), 4 | 5) && !may_be_scaled)
}

fn is_sign(text: &str) -> bool {
    // The second range is Unicode's block of currency symbols.
    text.parse().is_ok_and(|sign: char| matches!(sign, '$' | '¢'..='¥' | '₠'..='\u{20cf}'))
}

/// Words in lower case, which are too long to be codes like `eur` and `kusd`.
fn is_name(text: &str) -> bool {
    let is_word = |word: &str| word.chars().count() >= 4 && word.chars().all(char::is_lowercase);
    text.chars().count() >= 5 && text.split(' ').all(is_word)
}

fn is_multiplier(word: &str) -> bool {
    let word = word.to_lowercase();
    MULTIPLIERS.split(' ').any(|start| word.starts_with(start))
}
