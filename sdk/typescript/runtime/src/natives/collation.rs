//! The order of Unicode's collation algorithm, as in en-US, for Latin, Greek and Cyrillic text.
//!
//! Letters decide first, then accents, and then case.

use std::cmp::Ordering;

use crate::js::engine::Arguments;
use crate::js::{Js, Result};

/// Small letters without accents, and other characters, in their order.
const LETTERS: &str = "\t\n\r _-–—,;:!¡?¿.'\"«»()[]{}§¶@*/\\&#%•`´^°©®+±÷×<=>|~¢$£¥€0123456789\
    abcdefghiıjklmnŋopqĸrstŧuvwxyzþαβγδεζηθικλμνξοπρστυφχψω\
    абвгдђеєжзѕиійјклљмнњопрстћуфхцчџшщъыьэюя";

/// In their order. The digits stand for differences that have no combining mark.
const ACCENTS: &str = "\u{313}\u{314}\u{301}\u{300}\u{306}\u{302}\u{30c}\u{30a}\u{308}\u{30b}\
    \u{303}\u{307}\u{338}\u{327}\u{328}\u{304}\u{335}\u{309}\u{30f}\u{311}\u{31b}\u{323}\u{326}\
    \u{331}123";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Letter(usize),
    Accent(usize),
    Unknown(char),
}

/// The small letter, or what a variant stands for, and the rank among those that have the same.
fn fold(character: char) -> (char, u8) {
    let distance = match character {
        'A'..='Z' | 'Æ' | 'Ð' | 'Ø' | 'Þ' | 'Α'..='Ρ' | 'Σ'..='Ω' | 'А'..='Я' => 32,
        'Ѐ'..='Џ' => 80,
        'Đ' | 'Ħ' | 'Ł' | 'Ŋ' | 'Œ' | 'Ŧ' | 'Ґ' => 1,
        'ẞ' => return ('ß', 1),
        'ς' => return ('σ', 2),
        '\u{a0}' => return (' ', 2),
        '…' => return ('…', 2),
        _ => return (character, 0),
    };
    (char::from_u32(u32::from(character) + distance).unwrap_or(character), 1)
}

/// What a character sorts like.
fn spelling(small: char) -> &'static str {
    match small {
        'ø' => "o\u{338}",
        'ł' => "l\u{335}",
        'đ' => "d\u{335}",
        'ħ' => "h\u{335}",
        'ð' => "d1",
        'ß' => "s1s",
        'æ' => "a1e",
        'œ' => "o1e",
        'ґ' => "г1",
        '‘' => "'1",
        '’' => "'2",
        '‚' => "'3",
        '“' => "\"1",
        '”' => "\"2",
        '„' => "\"3",
        '…' => "...",
        _ => "",
    }
}

/// The parts of a text, each with the rank of its case.
fn parts(text: &str) -> impl Iterator<Item = (Part, u8)> {
    text.chars().flat_map(|character| {
        let (small, case) = fold(character);
        let spelt = spelling(small);
        let letter = |it| LETTERS.find(it).map(Part::Letter);
        let accent = |it| ACCENTS.find(it).map(Part::Accent);
        let plain = spelt.is_empty().then(|| letter(small).or_else(|| accent(small)));
        let spelt = spelt.chars().map(move |it| accent(it).or_else(|| letter(it)));
        plain.into_iter().chain(spelt).map(move |it| (it.unwrap_or(Part::Unknown(character)), case))
    })
}

/// Takes decomposed texts. The error is an unknown character that could decide.
fn compare(a: &str, b: &str) -> std::result::Result<Ordering, char> {
    let same = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
    let same = a.floor_char_boundary(same);
    let texts = [&a[same..], &b[same..]];

    let is_letter = |it: &Part| !matches!(it, Part::Accent(_));
    let [mut a, mut b] = texts.map(|text| parts(text).map(|it| it.0).filter(is_letter));
    let mut unknown = None;
    loop {
        match (a.next(), b.next()) {
            (None, None) => break,
            (Some(Part::Unknown(a)), Some(Part::Unknown(b))) if a == b => unknown = Some(a),
            (Some(Part::Unknown(it)), _) | (_, Some(Part::Unknown(it))) => return Err(it),
            (a, b) if a != b => return Ok(a.cmp(&b)),
            _ => {}
        }
    }

    let [a, b]: [(Vec<_>, Vec<_>); 2] = texts.map(|text| {
        let accent = |part| if let Part::Accent(place) = part { place + 1 } else { 0 };
        parts(text).map(|(part, case)| (accent(part), case)).unzip()
    });
    // An unknown character may be an accent itself.
    unknown.filter(|_| a.0 != b.0).map_or(Ok(a.cmp(&b)), Err)
}

pub(super) fn collate([a, b, decompose, _]: &Arguments) -> Result {
    let decomposed = |text: &Js| match text.shown()? {
        ascii if ascii.is_ascii() => Ok(ascii),
        _ => decompose.call([text])?.shown(),
    };
    match compare(&decomposed(a)?, &decomposed(b)?) {
        Ok(order) => Ok(Js::int(order as i32)),
        Err(unknown) => Js::text(unknown.encode_utf8(&mut [0; 4])),
    }
}
