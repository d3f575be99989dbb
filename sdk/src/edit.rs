//! What each `balsa_edit` does, whatever its module stores.
//!
//! Inline functions are compiled with the module, and so share its code for protobuf.

use prost::Message;
use prost::bytes::Bytes;
use prost_types::Any;

use crate::abi::{self, Edit, Edited, FailedRow, Mode, RowEdit};
use crate::context::Context;
use crate::outlined;
use crate::service::Reply;
use crate::status::Status;

/// Why a row was not written.
#[derive(Debug)]
pub struct Refusal(Status, FailedRow);

impl Refusal {
    /// The edit must end before this row.
    pub fn too_large(why: &'static str) -> Self {
        let detail = FailedRow { is_too_large: true, ..FailedRow::default() };
        Self(Status::resource_exhausted(why), detail)
    }

    fn conflict(status: Status) -> Self {
        Self(status, FailedRow { is_conflict: true, ..FailedRow::default() })
    }

    #[inline]
    fn at(self, row: u32) -> Status {
        let value = FailedRow { row, ..self.1 }.encode_to_vec();
        self.0.with_any(Any { type_url: abi::FAILED_ROW.into(), value })
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        Self(status, FailedRow::default())
    }
}

impl Edit {
    /// Calls `write` for each row, which returns whether it has changed that.
    pub fn apply(
        &self,
        mut write: impl FnMut(&RowEdit) -> Result<bool, Refusal>,
    ) -> Result<Edited, Status> {
        let mut changed = 0;
        for (position, row) in (0..).zip(&self.rows) {
            changed += u32::from(write(row).map_err(|refusal| refusal.at(position))?);
        }
        Ok(Edited { changed, unchanged: self.rows.len() as u32 - changed })
    }
}

impl RowEdit {
    /// Fails unless its mode lets it replace `stored`. [`Mode::Raise`] is left to the caller.
    #[inline]
    pub fn admit(&self, stored: Option<&[u8]>, is_equal: bool) -> Result<(), Refusal> {
        match Mode::try_from(self.mode) {
            Ok(Mode::Insert) if stored.is_some() && !is_equal => {
                Err(Refusal::conflict(Status::already_exists("the row exists with another value")))
            }
            Ok(Mode::Replace) if stored != self.old.as_deref() => Err(Refusal::conflict(
                Status::failed_precondition("the row does not have the expected value"),
            )),
            Ok(Mode::Insert | Mode::Overwrite | Mode::Replace) => Ok(()),
            Ok(Mode::Raise) => {
                Err(Status::invalid_argument("only an integer can be raised").into())
            }
            Err(_) => Err(Status::unimplemented("the module does not know this mode").into()),
        }
    }
}

/// The type of what writes an edit.
pub type WriteEdit = fn(&mut Context, Edit) -> Result<Edited, Status>;

/// Decodes the input, and encodes the result.
#[inline]
pub fn answer_edit(ctx: &mut Context, input: Bytes, write: WriteEdit) -> Result<Reply, Status> {
    let edit =
        outlined::decode(input).map_err(|_| Status::invalid_argument("the input is no Edit"))?;
    Ok(Reply::Message(write(ctx, edit)?.encode_to_vec()))
}
