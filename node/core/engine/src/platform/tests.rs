//! The fallback, compared with Linux.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::io::{ErrorKind, Read};
use std::process::Command;

use nix::sys::resource::{UsageWho, getrusage};

use super::linux::{Linux, whole_pages};
use super::{Platform, Portable};
use crate::storage::File;

/// Tests of this program that compare digests and fuel with recorded ones.
const GOLDEN: [&str; 3] = [
    "fuel_costs_match_the_golden_file",
    "digests_depend_on_everything",
    "what_a_call_changes_in_its_instance_is_not_there_for_the_next",
];

/// Runs other tests of this program, after a command of the shell.
fn assert_pass_after(prelude: &str, tests: &[&str]) {
    let mut command = Command::new("sh");
    command.args(["-c", &format!(r#"{prelude} && exec "$@""#), "sh"]);
    command.arg(std::env::current_exe().unwrap()).args(tests);
    let ran = command.env_remove("BALSA_BLESS").env_remove("UPDATE_GOLDENFILES").output().unwrap();
    let printed = String::from_utf8_lossy(&ran.stdout);
    assert!(printed.contains(&format!("ok. {} passed", tests.len())), "{printed}");
}

#[test]
fn the_fallback_gives_the_golden_digests_and_fuel() {
    assert_pass_after("export BALSA_TEST_PORTABLE=1", &GOLDEN);
}

#[test]
fn a_small_address_space_gives_the_golden_digests_fuel_and_traps() {
    let traps = [
        "each_limit_of_fuel_has_its_recorded_outcome",
        "each_way_to_misbehave_ends_as_it_should_every_time",
    ];
    assert_pass_after(&format!("ulimit -v {}", 16 << 20), &[&GOLDEN[..], &traps].concat());
}

#[test]
fn the_fallback_knows_the_name_and_the_memory_of_the_machine() {
    assert_eq!(Portable.host_name().unwrap(), Linux.host_name().unwrap());
    let machine = rustix::system::sysinfo();
    assert_eq!(Portable.memory_bytes(), Some(machine.totalram * u64::from(machine.mem_unit)));
}

#[test]
fn a_page_of_the_state_is_uncached_with_the_kernels_page_that_holds_it() {
    assert_eq!(whole_pages(20_480..24_576, 4096), 20_480..24_576);
    assert_eq!(whole_pages(20_480..24_576, 16_384), 16_384..32_768);
    assert_eq!(whole_pages(61_440..69_632, 65_536), 0..131_072);
}

/// A synced file and its content. It is beside this program, since `/tmp` may be in memory.
fn file_on_disk(bytes: usize) -> (fs::File, Vec<u8>) {
    let file = tempfile::tempfile_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
    let content: Vec<_> = (0..bytes).map(|at| (at % 251) as u8).collect();
    file.write_at(&content, 0).unwrap();
    file.sync().unwrap();
    (file, content)
}

/// The bytes that `work` reads from a disk.
fn disk_bytes(work: impl FnOnce()) -> u64 {
    let before = getrusage(UsageWho::RUSAGE_THREAD).unwrap().block_reads();
    work();
    512 * (getrusage(UsageWho::RUSAGE_THREAD).unwrap().block_reads() - before) as u64
}

#[test]
fn a_page_comes_from_the_disk_after_another_program_has_read_the_file() {
    let (mut file, _) = file_on_disk(32 << 20);
    file.uncache(0, 32 << 20);
    if disk_bytes(|| _ = file.read_to_end(&mut Vec::new()).unwrap()) == 0 {
        return balsa_skip::skipped("a file system that counts reads");
    }

    for offset in (0..32).map(|mib| (mib << 20) + 8192) {
        let read = disk_bytes(|| file.read_from_disk(&mut [0; 4096], offset).unwrap());
        assert!(read >= 4096, "the page at {offset} came from the cache");
    }
}

#[test]
fn any_part_of_a_file_can_be_read_from_the_disk() {
    let (file, content) = file_on_disk(10_000);
    for part in [0..1, 4096..8192, 4095..8193, 9000..10_000, 0..10_000] {
        let mut bytes = vec![0; part.len()];
        file.read_from_disk(&mut bytes, part.start as u64).unwrap();
        assert!(bytes == content[part.clone()], "{part:?}");
    }

    let beyond = file.read_from_disk(&mut [0; 2], 9999).unwrap_err();
    assert_eq!(beyond.kind(), ErrorKind::UnexpectedEof);
}

#[test]
fn a_file_system_without_direct_reads_is_read_all_the_same() {
    let (file, mut bytes) = (fs::File::open("/proc/version").unwrap(), [0; 5]);
    assert!(!Linux.read_direct(&file, &mut bytes, 0).unwrap());
    file.read_from_disk(&mut bytes, 0).unwrap();
    assert_eq!(&bytes, b"Linux");
}
