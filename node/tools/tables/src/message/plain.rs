//! Amounts, days, times of day and UUIDs as cells that databases read.

use balsa_engine::inspect::typed_keys::{uuid_bytes, uuid_text};
use balsa_protojson::{Plain, has_uuid_option};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::Written;
use crate::{Problem, Row, Type, cell};

/// The value `UUID4` of `google.api.FieldInfo.Format`.
const UUID4: i32 = 1;

/// The message of a field that holds one amount, day or time of day.
pub(crate) fn of_field(field: &FieldDescriptor) -> Option<(Plain, MessageDescriptor)> {
    let Kind::Message(message) = field.kind() else { return None };
    Some((Plain::of(&message).filter(|_| !field.is_list() && !field.is_group())?, message))
}

pub(crate) fn type_of(plain: Plain) -> Type {
    match plain {
        Plain::Decimal | Plain::Money => Type::Decimal,
        Plain::Date => Type::Date,
        Plain::TimeOfDay => Type::TimeOfDay,
    }
}

/// Whether an option says that the field holds one UUID. An export without the types of SQL has
/// ignored Google's option.
pub(crate) fn is_uuid(field: &FieldDescriptor, has_sql_types: bool) -> bool {
    let has_format = field.options().extensions().any(|(option, value)| {
        let format = || value.as_message()?.get_field_by_name("format")?.as_enum_number();
        option.full_name() == "google.api.field_info" && format() == Some(UUID4)
    });
    matches!(field.kind(), Kind::String | Kind::Bytes)
        && !field.is_list()
        && (has_uuid_option(field) || (has_sql_types && has_format))
}

/// Appends the cell of a message, and for money that of its currency.
pub(super) fn push_message(row: &mut Row, plain: Plain, bytes: Option<&[u8]>) {
    let text = bytes.and_then(|bytes| plain.write(bytes));
    match (bytes, &text) {
        (Some(_), None) => row.note(Problem::NoForm),
        (_, Some(text)) if imported(plain, text).as_deref() != bytes => row.note(Problem::Inexact),
        _ => {}
    }
    let mut cells = text.iter().flat_map(|text| text.splitn(2, ' '));
    for _ in 0..=usize::from(plain == Plain::Money) {
        match cells.next() {
            Some(text) => row.push_with(|out| cell::push_text(out, text)),
            None => row.push_unset(),
        }
    }
}

/// What an import makes of the cells with this text. The currency of money has a cell of its own.
fn imported(plain: Plain, text: &str) -> Option<Vec<u8>> {
    match text.split_once(' ').filter(|_| plain == Plain::Money) {
        Some((amount, currency)) => Plain::read_money(amount, currency),
        None => plain.read(text),
    }
}

/// Appends a UUID that is stored as text or as its bytes.
pub(super) fn push_uuid(row: &mut Row, stored: &[u8], is_text: bool) -> Written {
    let id = match is_text {
        true => str::from_utf8(stored).ok().and_then(uuid_bytes),
        false => stored.try_into().ok(),
    };
    let text = uuid_text(id.ok_or(Problem::NoForm)?);
    if is_text && text.as_bytes() != stored {
        row.note(Problem::Inexact);
    }
    row.text.push_str(&text);
    Ok(())
}

/// Whether a text in a key is the one spelling of its value. Another would be a second row with
/// the same key in a database.
pub(crate) fn is_canonical(kind: Type, text: &str) -> bool {
    let spelled = match kind {
        Type::Uuid => uuid_bytes(text).map(uuid_text),
        Type::Date => Plain::Date.respell(text),
        Type::TimeOfDay => Plain::TimeOfDay.respell(text),
        _ => return true,
    };
    spelled.as_deref() == Some(text)
}
