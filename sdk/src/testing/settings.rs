//! A module's settings and limits, and its node, in tests.

use super::{Host, MIGRATION};
use crate::context::Context;
use crate::imports;
use crate::limits::{COMMAND_RESPONSE_BYTES_MAX, Limits, RESULT_BYTES_MAX};
use crate::node::{Member, Node};
use crate::status::Status;

impl Host {
    /// Replaces the module's [settings](crate::Config) at the next index, unless its `configure`
    /// refuses them.
    pub fn configure(
        &mut self,
        config: &[(&str, &str)],
        configure: impl FnOnce(&mut Context) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let lines = config.iter().map(|(name, value)| format!("{name}\t{value}"));
        let config = lines.reduce(|text, line| text + "\n" + &line);
        self.index += 1;
        self.run(MIGRATION, |context| {
            imports::with(|call| (call.config, call.is_configure) = (config.clone(), true));
            configure(context)
        })?;
        self.config = config;
        Ok(())
    }

    /// Sets what `export!` gets as `limits`: for the size of messages, and warnings of fuel.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Sets the result of [`View::node`](crate::View::node). By default, it leads, with the id 1.
    pub fn set_node(&mut self, node: Node) {
        self.cluster.node = node;
    }

    /// Sets the result of [`View::members`](crate::View::members). By default, there is `balsa-0`.
    pub fn set_members(&mut self, members: Vec<Member>) {
        self.cluster.members = members;
    }

    pub(super) fn response_bytes(&self, is_command: bool) -> usize {
        let max = if is_command { COMMAND_RESPONSE_BYTES_MAX } else { 1 << 30 };
        (self.limits.response_bytes as usize).clamp(RESULT_BYTES_MAX, max)
    }
}

#[cfg(test)]
mod tests {
    use prost_types::FieldMask;

    use super::*;
    use crate::{Range, Sender, View};

    fn list(texts: &[&str]) -> FieldMask {
        FieldMask { paths: texts.iter().map(|text| (*text).to_owned()).collect() }
    }

    fn large(ctx: &View, mib: usize) -> Result<FieldMask, Status> {
        (0..mib).for_each(|_| ctx.append(&list(&[&"a".repeat(1 << 20)])));
        Ok(list(&["last"]))
    }

    #[test]
    fn parts_come_before_the_next_message() {
        let mut host = Host::new();
        host.set_limits(Limits::new().response_bytes(6 << 20));
        assert_eq!(host.query(large, 5).unwrap().paths[5..], ["last"]);
        let two = |ctx: &View, (), out: &mut Sender<FieldMask>| {
            ctx.append(&list(&["a"]));
            out.send(list(&["b"]));
            out.send(list(&["c"]));
            Ok(())
        };
        assert_eq!(host.stream(two, ()), Ok(vec![list(&["a", "b"]), list(&["c"])]));
    }

    #[test]
    #[should_panic(expected = "bad_result")]
    fn a_large_message_needs_a_limit() {
        let _ = Host::new().query(large, 5);
    }

    #[test]
    #[should_panic(expected = "only a query")]
    fn a_command_cannot_ask_about_its_node() {
        let _ = Host::new().change(|ctx| Ok(ctx.node()));
    }

    #[test]
    fn refused_settings_do_not_replace_the_old_ones() {
        let mut host = Host::new();
        let check = |ctx: &mut Context| {
            ctx.config().expect_only(&["size"])?;
            ctx.config().parse::<u8>("size").map(drop)
        };
        host.configure(&[("size", "7")], check).unwrap();
        for (setting, why) in [
            (("sise", "8"), "config.sise is unknown; there are: size"),
            (("size", "x"), "config.size is \"x\": invalid digit found in string"),
        ] {
            assert_eq!(host.configure(&[setting], check).unwrap_err().message(), why);
        }
        assert_eq!(host.read(|ctx| ctx.config().parse("size")), Ok(Some(7)));
    }

    #[test]
    fn keys_are_counted_within_a_range_and_its_limit() {
        let mut host = Host::new();
        host.state_mut().extend(["a", "b", "c"].map(|key| (key.into(), Vec::new())));
        let ranges = [
            Range::all(),
            Range::all().limit(2),
            Range::between("b", "c"),
            Range::between("a", ""),
        ];
        assert_eq!(host.read(|ctx| Ok(ranges.map(|range| ctx.count(&range)))), Ok([3, 2, 1, 0]));
    }
}
