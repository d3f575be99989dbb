//! The page on formats has all of the state's schema.

use super::read;

/// The cells of the table with this head.
fn table(head: &str) -> Vec<Vec<String>> {
    let page = read("docs/internals/formats.md").replace('`', "");
    let rows = page.split_once(head).unwrap().1.lines().skip(2).take_while(|row| !row.is_empty());
    rows.map(|row| row.split('|').skip(1).map(|cell| cell.trim().into()).collect()).collect()
}

/// The body of an item in a source file.
fn body(file: &str, item: &str) -> String {
    read(file).split_once(item).unwrap().1.split_once("\n}").unwrap().0.into()
}

#[test]
fn every_key_space_is_listed() {
    let code = body("node/core/engine/src/storage/keys.rs", "mod space {");
    let spaces = code.lines().filter_map(|line| line.split_once(" = ")?.1.strip_suffix(';'));
    let rows = table("| kind | rest of the key |");
    assert_eq!(rows.iter().map(|row| &*row[0]).collect::<Vec<_>>(), spaces.collect::<Vec<_>>());
}

#[test]
fn every_field_of_progress_is_listed() {
    let code = body("node/core/engine/src/state_machine/progress.rs", "struct Progress {");
    let fields = code.split("tag = \"").skip(1).map(|field| {
        let (number, rest) = field.split_once('"').unwrap();
        (number, rest.split_once(':').unwrap().0.rsplit_once(' ').unwrap().1)
    });
    let rows = table("| field | name |");
    let listed: Vec<_> = rows.iter().map(|row| (&*row[0], &*row[1])).collect();
    assert_eq!(listed, fields.collect::<Vec<_>>());
}
