// Collections for the tests of the runtime.

import { Status, key, map, value } from "balsa-sdk";
import { Post, Posts } from "./proto.ts";

const posts = map("posts", key.u32, Post);
/** A test replaces it, to act in the middle of a write. */
const hooks = {
  whileIndexing(): unknown {
    return undefined;
  },
};

export const rows = {
  posts,
  hooks,
  byLeastTag: posts.index("by-least-tag", key.string, (post) => post.tags.sort().slice(0, 1)),
  byFirstTag: posts.index("by-first-tag", key.string, (post) => post.tags.slice(0, 1)),
  byTitle: posts.index("by-title", key.string, (post) => (hooks.whileIndexing(), [post.title]), {
    unique: true,
  }),
  signed: map("signed", key.tuple(key.i8, key.i16, key.i32, key.i64, key.i128), value.i64),
  unsigned: map("unsigned", key.tuple(key.u8, key.u16, key.u32, key.u64, key.u128), value.u64),
  others: map("others", key.tuple(key.string, key.bytes, key.fixedBytes(2), key.bool), value.i32),
  blobs: map("blobs", key.u32, value.bytes),
};

const changes = posts.feed("changes", 100);

export const postsService = Posts.serve({
  follow(ctx, { title }, out) {
    try {
      changes.follow(ctx, new Uint8Array(), out, (_, event) => {
        if (event.kind === "entry" && event.value.title === title) throw Status.aborted(title);
        return undefined;
      });
    } catch {
      out.send({ title: "caught" });
    }
  },
});
