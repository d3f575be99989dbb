//! The settings of a module.

use std::fmt::Display;
use std::str::FromStr;

use crate::caller::values;
use crate::context::View;
use crate::imports;
use crate::status::Status;

/// The table `config` in the module's `[[module]]` of `balsa.toml`. All values are text.
///
/// ```
/// use balsa_sdk::collections::Collections;
/// use balsa_sdk::{Context, Status, Timer, collections};
///
/// const REPORT: Timer = Timer::new("report", report);
/// static COLLECTIONS: Collections = collections![REPORT];
/// # fn report(_: &mut Context) -> Result<(), Status> { Ok(()) }
///
/// // In a module: export!(ShopServer<MyShop>, collections = COLLECTIONS, configure = configure);
/// fn configure(ctx: &mut Context) -> Result<(), Status> {
///     let config = ctx.config();
///     config.expect_only(&["report_ms"])?;
///     match config.parse::<u32>("report_ms")? {
///         Some(ms) => REPORT.set(ctx, ctx.now_ms() + u64::from(ms)),
///         None => REPORT.cancel(ctx).map(drop),
///     }
/// }
///
/// let mut host = balsa_sdk::testing::Host::with(&COLLECTIONS);
/// host.configure(&[("report_ms", "500")], configure).unwrap();
/// assert_eq!(host.read(|ctx| REPORT.get(ctx)), Ok(Some(500)));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config(String);

impl Config {
    /// The value of a setting, if it is set.
    pub fn get(&self, name: &str) -> Option<&str> {
        values(&self.0, name).next()
    }

    /// The same as a number, a boolean or the like. The error names the setting.
    pub fn parse<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Status> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let wrong = |why| Status::invalid_argument(format!("config.{name} is \"{value}\": {why}"));
        value.parse().map(Some).map_err(wrong)
    }

    /// Fails if there is a setting with another name than these.
    pub fn expect_only(&self, names: &[&str]) -> Result<(), Status> {
        let mut set = self.0.lines().filter_map(|line| line.split('\t').next());
        let Some(name) = set.find(|name| !names.contains(name)) else { return Ok(()) };
        let names = names.join(", ");
        Err(Status::invalid_argument(format!("config.{name} is unknown; there are: {names}")))
    }
}

impl View {
    /// The module's settings. They are in the log, so they change on all nodes at one index.
    pub fn config(&self) -> Config {
        Config(imports::config().unwrap_or_default())
    }
}
