//! Pages of a module's rows, for operators.

use balsa_protocol::admin::RowsRequest;
use prost::Message;

use crate::testing::harness::{apply, call, command, open, tape_call};
use crate::testing::shelf::{self, stored};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{hostile_wasm, install, on_a_wasm_thread, tape};

#[test]
fn the_rows_of_one_module_are_read_in_pages() {
    on_a_wasm_thread(|| {
        let mut machine = open(&SimDisk::default());
        let (one, other) = (tape("Tape", ""), tape("Other", ""));
        let puts = ["a=1", "b=2", "c=3"].map(|text| tape_call("Put", text, ""));
        let kinds = install("tape", &one, 0).chain(install("other", &other, 0)).chain(puts);
        let log: Vec<_> = (1..).zip(kinds).map(|(at, kind)| command(at, 1_000, kind)).collect();
        apply(&mut machine, &log).unwrap();
        let view = machine.reader().view();
        let page = |module: &str, start: &'static str, end: &'static str, limit| {
            let (start, end) = (start.into(), end.into());
            let all = RowsRequest { module: module.into(), ..RowsRequest::default() };
            let page = view.rows(&RowsRequest { start, end, limit, ..all }).unwrap();
            assert_eq!(page.index, log.len() as u64);
            let rows = page.rows.iter().map(|row| [&row.key[..], b"=", &row.value].concat());
            let rows: Vec<_> = rows.map(|row| String::from_utf8(row).unwrap()).collect();
            (rows.join(" "), page.more)
        };
        for (start, end, limit, rows, more) in [
            ("", "", 0, "a=1 b=2 c=3", false),
            ("", "", 2, "a=1 b=2", true),
            ("b\0", "", 2, "c=3", false),
            ("", "b", 1, "a=1", false),
            ("d", "", 0, "", false),
        ] {
            assert_eq!(page("tape", start, end, limit), (rows.into(), more), "{start:?} {limit}");
        }
        for module in ["other", "tap", "", &"x".repeat(300)] {
            assert_eq!(page(module, "", "", 0), (String::new(), false), "{module}");
        }
    });
}

#[test]
fn an_index_is_read_backwards_with_the_rows_of_its_map() {
    on_a_wasm_thread(|| {
        let mut machine = open(&SimDisk::default());
        let seat = |number: u16| stored("seats", &("a".to_owned(), number));
        let owner = |number: u16| stored("owners", &("ann".to_owned(), "a".to_owned(), number));
        // The map lacks seat 4.
        let seats = (1..4).map(|number| shelf::put(&seat(number), &vec![7; 600_000]));
        let owners = (1..5).map(|number| shelf::put(&owner(number), b""));
        let puts = seats.chain(owners).map(|put| call(shelf::PUT, put.into(), ""));
        let wasm = shelf::wasm();
        let kinds = install("shelf", &wasm, 0).chain(puts);
        let log: Vec<_> = (1..).zip(kinds).map(|(at, kind)| command(at, 1_000, kind)).collect();
        apply(&mut machine, &log).unwrap();
        let view = machine.reader().view();
        let below = |end: Vec<u8>| {
            let request = RowsRequest {
                module: "shelf".into(),
                start: "owners".into(),
                end: end.into(),
                reverse: true,
                with_entries: true,
                ..RowsRequest::default()
            };
            let page = view.rows(&request).unwrap();
            assert!(page.reversed);
            let keys = page.rows.iter().chain(&page.entries).map(|row| row.key.to_vec());
            (keys.collect::<Vec<_>>(), page.more)
        };
        let first = vec![owner(4), owner(3), owner(2), Vec::new(), seat(3), seat(2)];
        assert_eq!(below(owner(5)), (first, true));
        assert_eq!(below(owner(2)), (vec![owner(1), seat(1)], false));
        assert_eq!(below(b"a".to_vec()), (Vec::new(), false));
    });
}

/// `hostile.v1.PutManyRequest`
#[derive(Clone, PartialEq, Message)]
struct PutMany {
    #[prost(uint32, tag = "1")]
    count: u32,
    #[prost(uint32, tag = "2")]
    value_bytes: u32,
    #[prost(uint32, tag = "3")]
    first: u32,
}

#[test]
fn a_page_ends_after_10_000_rows_or_1_mib_and_the_next_one_continues() {
    on_a_wasm_thread(|| {
        let mut machine = open(&SimDisk::default());
        let puts = [(12_000, 0, 0), (10, 300_000, 12_000)].map(|(count, value_bytes, first)| {
            let request = PutMany { count, value_bytes, first }.encode_to_vec();
            call("/hostile.v1.Hostile/PutMany", request.into(), "")
        });
        let wasm = hostile_wasm();
        let kinds = install("hostile", &wasm, 0).chain(puts);
        let log: Vec<_> = (1..).zip(kinds).map(|(at, kind)| command(at, 1_000, kind)).collect();
        apply(&mut machine, &log).unwrap();
        let view = machine.reader().view();
        let mut request = RowsRequest { module: "hostile".into(), ..RowsRequest::default() };
        let (mut pages, mut keys) = (Vec::new(), Vec::new());
        loop {
            let page = view.rows(&request).unwrap();
            pages.push(page.rows.len());
            request.start = [&page.rows.last().unwrap().key[..], &[0]].concat().into();
            keys.extend(page.rows.into_iter().map(|row| row.key));
            if !page.more {
                break;
            }
        }
        assert_eq!(pages, [10_000, 2_004, 4, 2]);
        assert!(keys.into_iter().eq((0..12_010).map(|number| format!("many/{number:08}"))));
    });
}
