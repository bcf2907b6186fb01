//! Stops all writes to a source with the alarm CORRUPT. NOSPACE would let deletes and lease expiry through.

use quorate_client::{Client, Status};
use quorate_types::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_types::proto::etcdserverpb::{AlarmRequest, AlarmType};

/// The alarm names no real member, because Quorate would check that one's data. These are the bytes of `quorate`.
pub const MEMBER_ID: u64 = 0x71_756f_7261_7465;

pub const ANNOUNCEMENT: &str = "the old cluster refuses writes now; `etcdctl alarm disarm` there allows them again";

pub async fn raise(client: &Client) -> Result<(), Status> {
    client.send(request(AlarmAction::Activate)).await.map(drop)
}

pub async fn lift(client: &Client) -> Result<(), Status> {
    client.send(request(AlarmAction::Deactivate)).await.map(drop)
}

pub(crate) async fn is_raised(client: &Client) -> Result<bool, Status> {
    let alarms = client.send(AlarmRequest::default()).await?.alarms;
    Ok(alarms.iter().any(|alarm| alarm.member_id == MEMBER_ID))
}

/// The member that a real CORRUPT alarm names.
pub(crate) async fn corrupt_member(client: &Client) -> Result<Option<u64>, Status> {
    let alarms = client.send(AlarmRequest::default()).await?.alarms;
    let corrupt = alarms.iter().filter(|alarm| alarm.alarm() == AlarmType::Corrupt);
    Ok(corrupt.map(|alarm| alarm.member_id).find(|id| *id != MEMBER_ID))
}

fn request(action: AlarmAction) -> AlarmRequest {
    AlarmRequest {
        action: action as i32,
        member_id: MEMBER_ID,
        alarm: AlarmType::Corrupt as i32,
    }
}
