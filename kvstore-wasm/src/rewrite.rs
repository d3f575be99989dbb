//! A `migrate` that rewrites every row unchanged. `make bench-swap` measures how long commands wait
//! for it. Only built with the feature `rewrite`.

use balsa_sdk::{Bytes, Context, Range, Status, Version};

pub(crate) fn migrate(ctx: &mut Context, _from: Version) -> Result<(), Status> {
    if cfg!(feature = "in-steps") {
        ctx.start_backfill();
        return Ok(());
    }
    for page in ctx.pages(Range::all()) {
        page.iter().for_each(|(key, value)| ctx.put(key, value));
    }
    Ok(())
}

/// One of a hundred steps that change nothing. Its token counts them.
pub(crate) fn step(_ctx: &mut Context, token: Bytes) -> Result<Bytes, Status> {
    let done = token.first().map_or(1, |count| count + 1);
    Ok(if done < 100 { vec![done].into() } else { Bytes::new() })
}
