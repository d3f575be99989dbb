use super::super::Options;
use super::super::counters::{check_overwrite, number_in};
use super::*;

#[test]
fn overwriting_an_item_with_an_integer_field_is_refused() {
    let options = Options { overwrites: true, ..Options::default() };
    let item = table(Kind::Item, "", "t.Note", 0);
    assert!(check_overwrite(&item, &options).unwrap_err().to_string().contains("can lower"));
    check_overwrite(&item, &Options::default()).unwrap();
    check_overwrite(&table(Kind::Map, "u64", "t.Note", 0), &options).unwrap();
}

#[test]
fn text_has_a_number_at_its_end_unless_it_looks_random() {
    let item = table(Kind::Item, "", "t.Note", 0);
    let number = |cell| number_in(&item.columns[0], cell, &Style::default());
    for id in ["7", "INV-7", "ü7", "FY26INV0007", "organizations/acme/invoices/00007"] {
        assert_eq!(number(id), Some(7), "{id}");
    }
    for other in ["", "ann", "0190163d-8694-739b-aea5-966026118391"] {
        assert_eq!(number(other), None, "{other}");
    }
}
