//! Bodies in JSON, with the feature `json`.

use serde::{Deserialize, Serialize};

use super::{Request, Response, Sent};
use crate::status::Status;

impl<N> Request<Response, N> {
    /// Sets the body to `value`, as `application/json`. Fails with INTERNAL for a value that JSON
    /// cannot express, such as a map whose keys are tuples.
    pub fn json<T: Serialize + ?Sized>(self, value: &T) -> Result<Self, Status> {
        let body = serde_json::to_vec(value)
            .map_err(|error| Status::internal(format!("cannot write the body as JSON: {error}")))?;
        Ok(self.body("application/json", body))
    }
}

impl Response {
    /// Reads the body as JSON, whatever its `content-type`, or fails with INTERNAL. Look at the
    /// status first: the error of a proxy is often HTML.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Status> {
        let body = self.body();
        let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        serde_json::from_slice(text)
            .map_err(|error| Status::internal(format!("cannot read the answer as JSON: {error}")))
    }
}

impl<Tag> Sent<Tag> {
    /// Reads the body of the request as JSON, or fails with INTERNAL.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Status> {
        serde_json::from_slice(&self.body)
            .map_err(|error| Status::internal(format!("cannot read the request as JSON: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::{Value, json};

    use crate::effects::{Response, Target};
    use crate::testing::Host;

    const SHOP: Target = Target::new("shop");

    #[test]
    fn text_of_users_stays_one_string() {
        let (mut host, value) = (Host::new(), json!({ "name": "\",\"ä\":\n" }));
        host.change(|ctx| SHOP.post("").name("a").json(&value)?.send_and_forget(ctx)).unwrap();
        let sent = host.effects().remove(0);
        assert_eq!(sent.body, r#"{"name":"\",\"ä\":\n"}"#);
        assert_eq!(sent.headers, [("content-type".into(), "application/json".into())]);
        assert_eq!(Response::new(200, sent.body).json::<Value>(), Ok(value));
    }

    #[test]
    fn an_answer_can_begin_with_a_byte_order_mark() {
        assert_eq!(Response::new(200, "\u{feff}[7]").json(), Ok([7_u64]));
    }

    #[test]
    fn what_is_not_json_is_an_error() {
        for body in ["", "<html>", "{} {}", &"[".repeat(100_000)] {
            let error = Response::new(200, body.to_owned()).json::<Value>().unwrap_err();
            assert!(error.message().starts_with("cannot read the answer as JSON: "), "{error:?}");
        }
        let error = SHOP.post("").json(&BTreeMap::from([((1, 2), 3)])).unwrap_err();
        assert!(error.message().ends_with("key must be a string"), "{error:?}");
    }
}
