//! The service Maintenance: alarms, status and checksums.

use balsa_sdk::prost::Message;
use balsa_sdk::{Context, Sender, Status, View};

use crate::budget::Budget;
use crate::cluster::unsupported;
use crate::history::Selection;
use crate::rpc::alarm_request::AlarmAction;
use crate::rpc::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    HashKvRequest, HashKvResponse, HashRequest, HashResponse, Maintenance, StatusRequest,
    StatusResponse, Unsupported,
};
use crate::span::{Span, ZERO};
use crate::v1::State;
use crate::{ETCD_VERSION, Etcd, STATE, answer, rights};

/// Each call reads the alarms.
const ALARMS_MAX: usize = 64;

impl Maintenance for Etcd {
    fn alarm(ctx: &mut Context, request: AlarmRequest) -> Result<AlarmResponse, Status> {
        rights::expect(ctx, |may| may.do_anything() || request.action() == AlarmAction::Get)?;
        let mut state = State::read(ctx)?;
        let named = AlarmMember { member_id: request.member_id, alarm: request.alarm };
        let is_any = request.alarm() == AlarmType::None;
        let alarms = match request.action() {
            AlarmAction::Get => state
                .alarms_with(ctx, ctx.room())?
                .into_iter()
                .filter(|it| is_any || it.alarm == named.alarm)
                .collect(),
            AlarmAction::Activate if is_any => Vec::new(),
            AlarmAction::Activate if state.alarms.contains(&named) => vec![named],
            AlarmAction::Activate if state.alarms.len() >= ALARMS_MAX => {
                return Err(Status::resource_exhausted("too many alarms: disarm some"));
            }
            AlarmAction::Activate => {
                state.alarms.push(named);
                vec![named]
            }
            AlarmAction::Deactivate => state.alarms.extract_if(.., |it| *it == named).collect(),
        };
        STATE.set(ctx, &state)?;
        Ok(AlarmResponse { header: answer::header(state.revision), alarms })
    }

    fn status(ctx: &View, _: StatusRequest) -> Result<StatusResponse, Status> {
        let (state, node, members) = (State::read(ctx)?, ctx.node(), ctx.members());
        let no_leader = node.leader.is_none().then(|| "etcdserver: no leader".to_owned());
        let alarms = state.all_alarms(ctx)?.into_iter().map(|it| match it.member_id {
            0 => format!("alarm:{} ", it.alarm().as_str_name()),
            id => format!("memberID:{id} alarm:{} ", it.alarm().as_str_name()),
        });
        let in_use = ctx.usage().map_or(node.state_bytes, |usage| usage.bytes);
        Ok(StatusResponse {
            header: answer::node_header(ctx, state.revision),
            version: ETCD_VERSION.to_owned(),
            // The newest rows are not in the file yet.
            db_size: node.state_bytes.max(in_use) as i64,
            db_size_in_use: in_use as i64,
            leader: node.leader.unwrap_or(0),
            raft_index: node.last_index.max(ctx.index()),
            raft_term: node.term,
            raft_applied_index: ctx.index(),
            errors: no_leader.into_iter().chain(alarms).collect(),
            is_learner: members.iter().any(|member| member.id == node.id && !member.is_voter),
        })
    }

    fn defragment(ctx: &View, _: DefragmentRequest) -> Result<DefragmentResponse, Status> {
        rights::expect(ctx, |may| may.do_anything())?;
        Ok(DefragmentResponse::default())
    }

    fn hash(ctx: &View, _: HashRequest) -> Result<HashResponse, Status> {
        let HashKvResponse { header, hash, .. } = Self::hash_kv(ctx, HashKvRequest::default())?;
        Ok(HashResponse { header, hash })
    }

    fn hash_kv(ctx: &View, request: HashKvRequest) -> Result<HashKvResponse, Status> {
        rights::expect(ctx, |may| may.do_anything())?;
        let state = State::open(ctx)?;
        let budget = Budget::unlimited();
        let all = Selection::newest(&state, Span::new(&ZERO, &ZERO), &budget);
        let mut hash = 1;
        for row in all.at(state.readable(request.revision)?).read(ctx) {
            let (key, record) = row?;
            hash = mix(hash, &record.with_value(ctx, key)?.encode_length_delimited_to_vec());
        }
        let header = answer::node_header(ctx, state.revision);
        Ok(HashKvResponse { header, hash: hash as u32, compact_revision: state.compacted() })
    }

    fn snapshot(_: &View, _: Unsupported, _: &mut Sender<Unsupported>) -> Result<(), Status> {
        Err(Status::unimplemented("this is Balsa: use `balsa backup FILE`"))
    }

    unsupported! {
        move_leader => "use `balsa member transfer-leader`";
        downgrade => "name the earlier file of the module in balsa.toml";
    }
}

/// A multiplicative hash, eight bytes at a time.
fn mix(hash: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let words = words.iter().copied().map(u64::from_le_bytes);
    words.chain(rest.iter().copied().map(u64::from)).fold(hash, |hash, word| {
        let product = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ (product >> 32)
    })
}
