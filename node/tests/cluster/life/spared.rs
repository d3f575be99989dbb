//! Imports across migrations, which are accepted only for tables that the migrations have spared.

mod long {
    use std::fs;
    use std::path::Path;

    use balsa_engine::testing::engine;
    use balsa_engine::wasm::on_a_deep_stack;
    use balsa_host::{Activation, Code, Host};
    use balsa_tables::export;
    use tempfile::TempDir;

    use super::super::{club, tables};

    const PROTO: &str = r#"
        syntax = "proto3";
        package club.v1;
        service Club { rpc Ping(Nothing) returns (Nothing); }
        message Nothing {}"#;
    const MIGRATIONS: [&str; 5] = ["at-once", "walk", "look", "idle", "defer"];
    /// Each table, with those of the first three migrations that may concern it.
    const CONCERNED: [(&str, &str); 8] = [
        ("alone", ""),
        ("total", ""),
        ("once", "at-once"),
        ("walked", "walk"),
        ("written", "walk"),
        ("read", "look"),
        ("indexed", "look"),
        ("late", "look"),
    ];

    /// Versions with none, three and all of the migrations.
    fn versions() -> [Vec<u8>; 3] {
        let dir = TempDir::new().unwrap();
        let project = dir.path().join("club");
        club::balsa(dir.path(), &["module", "new", "club", "--lang", "ts"]);
        club::link_packages(&project);
        fs::write(project.join("proto/club.proto"), PROTO).unwrap();

        let manifest = fs::read_to_string(project.join("package.json")).unwrap();
        ["0", "3", "5"].map(|count| {
            let code = include_str!("spared.ts.in").replace("{{count}}", count);
            fs::write(project.join("src/index.ts"), code).unwrap();
            let manifest = manifest.replace("0.1.0", &format!("1.{count}.0"));
            fs::write(project.join("package.json"), manifest).unwrap();
            let built = club::balsa(&project, &["module", "build"]);
            fs::read(project.join(built.lines().next().unwrap())).unwrap()
        })
    }

    fn deploy(host: &mut Host, wasm: Vec<u8>) {
        let code = Code::load(host.engine(), wasm).unwrap();
        host.activate(&code, &Activation::default()).unwrap();
        host.advance(1000).unwrap();
    }

    fn export(host: &Host) -> TempDir {
        let dir = TempDir::new().unwrap();
        let options = export::Options::default();
        export::write(&host.view(), &options, dir.path(), &mut balsa_archive::Silent).unwrap();
        dir
    }

    /// The migrations because of which the import is rejected.
    fn obstacles(host: &mut Host, path: &Path, table: &str) -> String {
        let Err(why) = tables::import_as(host, path, Some(table)) else { return String::new() };
        assert!(why.contains("can mean something else"), "{table}: {why}");
        let named = MIGRATIONS.into_iter().filter(|name| why.contains(&format!("`{name}`")));
        named.collect::<Vec<_>>().join(" ")
    }

    fn assert_only_spared_tables_fit(host: &mut Host, export: &TempDir) {
        for (table, expected) in CONCERNED {
            assert_eq!(obstacles(host, export.path(), table), expected, "{table}");
        }
    }

    fn import_across_migrations([first, second, third]: [Vec<u8>; 3]) {
        let host = &mut Host::new(engine(), 0).unwrap();
        deploy(host, first);
        let old = export(host);
        let backup = host.mark().unwrap();

        // Without a manifest, the position of an earlier run has the migrations.
        let loose = TempDir::new().unwrap();
        let file = |table: &str| loose.path().join(format!("{table}.csv"));
        for table in ["alone", "walked"] {
            fs::copy(old.path().join(format!("club.{table}.csv")), file(table)).unwrap();
            tables::import(host, &file(table)).unwrap();
        }

        deploy(host, second);
        let new = export(host);
        assert_eq!(obstacles(host, &file("alone"), "alone"), "");
        assert_eq!(obstacles(host, &file("walked"), "walked"), "walk");
        assert_only_spared_tables_fit(host, &old);
        assert_eq!(
            obstacles(host, &old.path().join("club.once.csv"), "alone"),
            "at-once walk look"
        );

        // A table that was empty shows nothing of what a migration does to its rows.
        fs::copy(file("alone"), old.path().join("club.empty.csv")).unwrap();
        assert_eq!(
            obstacles(host, &old.path().join("club.empty.csv"), "empty"),
            "at-once walk look"
        );

        deploy(host, third);
        assert_eq!(obstacles(host, old.path(), "alone"), "idle defer");

        // After a restore, only the export knows what its migrations have spared.
        host.restore_mark(&backup, 1000).unwrap();
        assert_only_spared_tables_fit(host, &new);
    }

    #[test]
    #[ignore = "long"]
    fn only_a_table_that_migrations_have_spared_is_imported_across_them() {
        let versions = versions();
        on_a_deep_stack(|| import_across_migrations(versions)).unwrap();
    }
}
