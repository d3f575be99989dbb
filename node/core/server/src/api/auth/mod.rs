//! Who calls, and whether it may.
//!
//! [`access`] decides. A caller has a [`credential`], such as a token of one of the [`issuers`].
//! The console has [`sessions`] for operators, and the [`senders`] of webhooks sign their requests.
//! [`origins`] tells which web pages may call, and [`logins`] checks passwords. Under `balsa dev`,
//! there are [`made_up`] users. An open cluster lists its [`outsiders`].

pub(super) mod access;
pub(super) mod credential;
pub(super) mod issuers;
pub(super) mod logins;
pub(super) mod made_up;
pub(super) mod origins;
pub(super) mod outsiders;
pub(super) mod senders;
pub(super) mod sessions;
