//! Members and users. Balsa manages both, so most methods only say how.

use balsa_sdk::{Status, View};

use crate::rpc::{
    Auth, AuthDisableRequest, AuthDisableResponse, AuthStatusRequest, AuthStatusResponse,
    AuthenticateRequest, AuthenticateResponse, Cluster, Member, MemberListRequest,
    MemberListResponse, Unsupported,
};
use crate::v1::State;
use crate::{Etcd, answer, error};

/// Defines methods that fail with a hint.
macro_rules! unsupported {
    ($($($method:ident),+ => $hint:literal;)+) => {$($(
        fn $method(_: &View, _: Unsupported) -> Result<Unsupported, Status> {
            Err(Status::unimplemented(concat!("this is Balsa: ", $hint)))
        }
    )+)+};
}
pub(crate) use unsupported;

impl Cluster for Etcd {
    fn member_list(ctx: &View, _: MemberListRequest) -> Result<MemberListResponse, Status> {
        let members = ctx.members().into_iter().map(|member| Member {
            id: member.id,
            name: member.name,
            peer_ur_ls: urls(&member.peer_addr, member.peer_tls),
            client_ur_ls: urls(&member.client_addr, member.client_tls),
            is_learner: !member.is_voter,
        });
        Ok(MemberListResponse { header: answer::node_header(ctx, 0), members: members.collect() })
    }

    unsupported! {
        member_add => "raise `replicas` in balsa.toml, or use `balsa member add`";
        member_remove => "lower `replicas` in balsa.toml, or use `balsa member remove`";
        member_update => "change the node's address in balsa.toml, and restart it";
        member_promote => "use `balsa member promote`";
    }
}

fn urls(address: &str, has_tls: bool) -> Vec<String> {
    let scheme = if has_tls { "https" } else { "http" };
    if address.is_empty() { Vec::new() } else { vec![format!("{scheme}://{address}")] }
}

/// Whether the caller has logged in. The module has no other sign that there are users.
pub(crate) fn is_user(ctx: &View) -> bool {
    ctx.caller().is_some_and(|caller| caller.name().starts_with("user:"))
}

impl Auth for Etcd {
    fn auth_status(ctx: &View, _: AuthStatusRequest) -> Result<AuthStatusResponse, Status> {
        let header = answer::node_header(ctx, State::read(ctx)?.revision);
        Ok(AuthStatusResponse { header, enabled: is_user(ctx), auth_revision: 1 })
    }

    fn auth_disable(ctx: &View, _: AuthDisableRequest) -> Result<AuthDisableResponse, Status> {
        if is_user(ctx) {
            return Err(Status::unimplemented("this is Balsa: change [[allow]] in balsa.toml"));
        }
        let header = answer::node_header(ctx, State::read(ctx)?.revision);
        Ok(AuthDisableResponse { header })
    }

    /// Only nodes that know no logins call this. Clients then go on without their password.
    fn authenticate(_: &View, _: AuthenticateRequest) -> Result<AuthenticateResponse, Status> {
        Err(error::AUTH_IS_OFF.into())
    }

    unsupported! {
        user_add, user_get, user_list, user_delete, user_change_password
            => "use `balsa user hash` or `balsa cert`, and [[allow]] rules in balsa.toml";
        auth_enable, user_grant_role, user_revoke_role, role_add, role_get, role_list, role_delete,
        role_grant_permission, role_revoke_permission
            => "[[allow]] rules in balsa.toml say who may call what";
    }
}
