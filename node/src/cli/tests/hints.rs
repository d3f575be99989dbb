//! Hints at what was probably meant.

use super::*;

#[test]
fn a_misspelt_module_is_named_by_each_command_that_finds_nothing() {
    let cluster = FakeCluster::of(1);
    let peers = cluster.endpoints();
    for command in ["rows", "history", "retry"] {
        let run = |name| {
            let shell = Shell::on(&cluster, &["--peers", &peers, "module", command, name]);
            shell.run().exits(Exit::No).err
        };
        for typed in ["kvstroe", "KV", "kvstore_"] {
            let hint = format!("hint: no module is called {typed:?}; did you mean kvstore?\n");
            assert!(run(typed).ends_with(&hint), "{command}: {}", run(typed));
        }
        assert!(run("shop").ends_with("; there are: kvstore\n"), "{command}: {}", run("shop"));
        assert!(!run("kvstore").contains("hint"), "{command}: {}", run("kvstore"));
    }
}

#[test]
fn a_subcommand_of_other_tools_is_still_a_path_but_gets_a_hint() {
    let cluster = FakeCluster::answering(|_| Err(refuse(Code::Internal, "DISK_FULL", &[])));
    let peers = cluster.endpoints();
    for (command, hint) in [
        ("backup list", "to the file `list`; `balsa backup verify PATH` shows"),
        ("backup verify", "to the file `verify`; `balsa backup verify PATH` checks"),
        ("backup help", "`balsa backup --help`"),
        ("backup restore monday", "one file\n  hint: `balsa restore FILE`"),
        ("backup save monday", "one file\n  hint: `balsa backup FILE` needs no"),
        ("export list", "to the directory `list`; `balsa module rows NAME`"),
    ] {
        let arguments: Vec<_> = command.split(' ').chain(["--peers", &peers]).collect();
        let err = Shell::new(&arguments).run().err;
        assert!(err.contains(hint), "{command}: {err}");
    }

    let err = Shell::new(&["backup", "./list", "--peers", &peers]).run().err;
    assert!(err.starts_with("error: refused"), "{err}");
}

#[test]
fn a_project_in_place_of_its_module_leads_to_the_build() {
    let shell = Shell::new(&["module", "push", "shop"]).file("shop/Cargo.toml", b"");
    let err = shell.run().exits(Exit::Usage).err;
    assert!(err.contains("\n  hint: `balsa module build --path shop`"), "{err}");

    let shell = Shell::new(&["module", "push", "shop.wasm"]).file("package.json", b"");
    let err = shell.run().exits(Exit::Usage).err;
    assert!(err.contains("\n  hint: `balsa module build` prints"), "{err}");
}

#[test]
fn the_files_of_a_local_cluster_are_named_where_they_were_probably_meant() {
    let shell = Shell::new(&["cert", "client", "ann"]).file(".balsa/tls/ca.key", b"");
    let err = shell.run().exits(Exit::Usage).err;
    assert!(err.ends_with("pass --dir .balsa/tls\n"), "{err}");

    let local = tempfile::tempdir().unwrap();
    let (config, data) = (local.path().join("balsa.toml"), local.path().join("balsa-0"));
    std::fs::write(&config, crate::common::local::FIRST_LINE).unwrap();
    std::fs::create_dir(&data).unwrap();
    for command in ["recover", "skip-entry"] {
        let arguments = [command, "--name=balsa-0", "--config", config.to_str().unwrap()];
        let err = Shell::new(&arguments).run().exits(Exit::Usage).err;
        assert!(err.ends_with(&format!("pass --data-dir {}\n", data.display())), "{err}");
    }
}

#[test]
fn a_stopped_dev_cluster_is_not_replaced_by_another() {
    for (folder, command, advice) in [
        ("", "backup file", "/.balsa-dev is stopped; `balsa dev` starts it"),
        ("", "status --dir .balsa-dev", "start it with `balsa dev` in its project"),
        ("", "status --dir .balsa", "did you mean --dir .balsa-dev?"),
        ("shop/", "status --dir shop", "did you mean --dir shop/.balsa-dev?"),
    ] {
        let arguments: Vec<_> = command.split(' ').chain(["--timeout=200ms"]).collect();
        let shell = Shell::new(&arguments).file(&format!("{folder}.balsa-dev/balsa.toml"), b"");
        let err = shell.run().exits(Exit::Unavailable).err;
        assert!(err.contains(advice) && !err.contains("balsa up"), "{command}: {err}");
    }
}
