//! `balsa module host --profile`.

use super::*;

#[test]
fn a_profile_adds_up_to_the_fuel_and_changes_no_reply() {
    let folded = INSTALLED.join("fuel.folded");
    let mut written = String::new();
    for name in ["effects", "streams"] {
        let path = format!("{TESTS}/scripts/{name}.jsonl");
        let [plain, _] = ends(balsa("host").arg(&path), 0);
        let [out, err] = ends(balsa("host").args([&path, "--profile", "--folded"]).arg(&folded), 0);
        let mut all = String::new();
        for (plain, profiled) in plain.lines().zip(out.lines()) {
            let mut reply: Value = serde_json::from_str(profiled).unwrap();
            let profile = reply.as_object_mut().unwrap().remove("profile").unwrap_or_default();
            assert_eq!(reply, serde_json::from_str::<Value>(plain).unwrap());
            let stacks = profile["folded"].as_str().unwrap_or_default();
            let fuel =
                stacks.lines().map(|it| it.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap());
            assert_eq!(fuel.sum::<u64>(), reply["fuel"].as_u64().unwrap_or(0), "{profiled}");
            assert!(err.contains(profile["table"].as_str().unwrap_or_default()));
            all += stacks;
        }
        assert_eq!(fs::read_to_string(&folded).unwrap(), all);
        written += &all;
    }
    let is_of_callee = |line: &str| line.starts_with("remit ") && line.contains(";ledger::");
    assert!(written.lines().any(is_of_callee), "{written}");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_profile_names_the_inlined_functions_of_a_new_project() {
        ends(balsa("new").arg("mill").current_dir(&*INSTALLED), 0);
        let project = INSTALLED.join("mill");
        let source = project.join("src/lib.rs");
        let calls = "grind(request.amount); store(ctx)?; Ok(AddResponse";
        let code = fs::read_to_string(&source).unwrap().replace("Ok(AddResponse", calls);
        fs::write(source, code + include_str!("profiles.rs.in")).unwrap();
        let mut cargo = Command::new("cargo");
        cargo.args(["test", "--lib", "costly", "--", "--nocapture"]).current_dir(project);
        cargo.env("CARGO_TARGET_DIR", Path::new(TMP).with_file_name("module-new"));
        cargo.env("CARGO_NET_OFFLINE", "true").env("BALSA_BIN", INSTALLED.join("balsa"));
        let [_, err] = ends(cargo.env("BALSA_TEST_COMPILED", format!("{TMP}/compiled")), 0);
        // Of the call that has run out of fuel.
        let first_row = err.split_once("total  function\n").unwrap().1.lines().next().unwrap();
        assert!(first_row.ends_with("  mill::grind"), "{err}");
    }
}
