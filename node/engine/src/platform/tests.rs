//! The fallback, compared with Linux.

use std::process::Command;

use super::linux::{Linux, whole_pages};
use super::{Platform, Portable};

#[test]
fn the_fallback_gives_the_golden_digests_and_fuel() {
    let tests = [
        "fuel_costs_match_the_golden_file",
        "digests_depend_on_everything",
        "what_a_call_changes_in_its_instance_is_not_there_for_the_next",
    ];
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.env("BALSA_TEST_PORTABLE", "1").args(tests);
    let ran = command.env_remove("BALSA_BLESS").env_remove("UPDATE_GOLDENFILES").output().unwrap();
    let printed = String::from_utf8_lossy(&ran.stdout);
    assert!(printed.contains(&format!("ok. {} passed", tests.len())), "{printed}");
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
