//! What the gateway must know of responses: how to refuse an API, and where to tell of throttling.

use semel_kafka_wire::{ApiKey, ErrorCode, KString, Request, Response, messages};

/// A response of one error for an API that isn't served, if its response can carry one in this version; `None` if it
/// can't, and then the connection is closed, as Kafka does.
pub(crate) fn unsupported(key: ApiKey, version: i16) -> Option<Response> {
    if !semel_kafka_wire::versions(key)?.contains(&version) {
        return None;
    }
    /// Each API with the versions whose response has an error of its own.
    macro_rules! by_api {
        ($($api:ident($versions:pat) => $response:ident),* $(,)?) => {
            match (key, version) {
                $((ApiKey::$api, $versions) => Response::$api(messages::$response {
                    error_code: ErrorCode::UnsupportedVersion,
                    ..Default::default()
                }),)*
                _ => return None,
            }
        };
    }
    Some(by_api! {
        FindCoordinator(0..=3) => FindCoordinatorResponse,
        JoinGroup(_) => JoinGroupResponse,
        SyncGroup(_) => SyncGroupResponse,
        Heartbeat(_) => HeartbeatResponse,
        LeaveGroup(_) => LeaveGroupResponse,
        ListGroups(_) => ListGroupsResponse,
        OffsetDelete(_) => OffsetDeleteResponse,
        ConsumerGroupHeartbeat(_) => ConsumerGroupHeartbeatResponse,
        InitProducerId(_) => InitProducerIdResponse,
        AddPartitionsToTxn(4..) => AddPartitionsToTxnResponse,
        AddOffsetsToTxn(_) => AddOffsetsToTxnResponse,
        EndTxn(_) => EndTxnResponse,
        ListTransactions(_) => ListTransactionsResponse,
        SaslHandshake(_) => SaslHandshakeResponse,
        SaslAuthenticate(_) => SaslAuthenticateResponse,
        DescribeAcls(_) => DescribeAclsResponse,
        ElectLeaders(1..) => ElectLeadersResponse,
        AlterPartitionReassignments(_) => AlterPartitionReassignmentsResponse,
        ListPartitionReassignments(_) => ListPartitionReassignmentsResponse,
        DescribeClientQuotas(_) => DescribeClientQuotasResponse,
        DescribeUserScramCredentials(_) => DescribeUserScramCredentialsResponse,
        DescribeQuorum(_) => DescribeQuorumResponse,
        DescribeCluster(_) => DescribeClusterResponse,
        DescribeLogDirs(3..) => DescribeLogDirsResponse,
        UpdateFeatures(_) => UpdateFeaturesResponse,
        UnregisterBroker(_) => UnregisterBrokerResponse,
        ListConfigResources(_) => ListConfigResourcesResponse,
        GetTelemetrySubscriptions(_) => GetTelemetrySubscriptionsResponse,
        PushTelemetry(_) => PushTelemetryResponse,
        AddRaftVoter(_) => AddRaftVoterResponse,
        RemoveRaftVoter(_) => RemoveRaftVoterResponse,
    })
}

/// For a JoinGroup or SyncGroup that finds no room. Clients join again after a pause.
pub(crate) fn rebalance_refused(request: &Request, version: i16) -> Response {
    let error_code = ErrorCode::CoordinatorNotAvailable;
    match request {
        Request::JoinGroup(request) => Response::JoinGroup(messages::JoinGroupResponse {
            error_code,
            // Before version 7 it can't be null.
            protocol_name: (version < 7).then(KString::default),
            // A copy, which does not keep the request in memory.
            member_id: request.member_id.as_str().into(),
            ..Default::default()
        }),
        _ => Response::SyncGroup(messages::SyncGroupResponse { error_code, ..Default::default() }),
    }
}

/// Tells a client that is over its quota how long it is to rest.
pub(crate) fn throttled(response: &mut Response, pause: std::time::Duration) {
    let millis = i32::try_from(pause.as_millis()).unwrap_or(i32::MAX);
    // The backend may have throttled it by a quota of its own.
    if let Some(told) = response.throttle_time_ms_mut() {
        *told = millis.max(*told);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_can_be_sent_in_each_version_and_says_what_it_is() {
        let mut refused = 0;
        for &key in ApiKey::ALL {
            for version in semel_kafka_wire::versions(key).into_iter().flatten() {
                let Some(response) = unsupported(key, version) else { continue };
                let frame = semel_kafka_wire::encode_response(1, version, &response).unwrap();
                let bytes = frame.assemble(|_| unreachable!()).unwrap().slice(4..);
                let (_, back) = semel_kafka_wire::decode_response(bytes, key, version).unwrap();
                // The error must survive the version, or an empty success would be read.
                let code = format!("{back:?}");
                assert!(code.contains("UnsupportedVersion"), "{key} {version}: {code}");
                refused += 1;
            }
        }
        assert!(refused > 60, "{refused}");
    }
}
