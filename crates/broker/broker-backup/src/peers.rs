//! The calls that the broker which takes a cut makes to the leaders, itself included.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::{join_all, try_join_all};
use semel_backup::{Copies, encode_copies};
use semel_cut::{End, Leaders};
use semel_model::{BrokerId, LeaderEpoch, Offset, TopicPartition, causes::one_line};
use semel_proto::{
    internal::v1::{self as pb, backup_peer_service_client::BackupPeerServiceClient},
    metadata::topic_id_bytes,
};
use semel_transport::grpc::{Channel, ChannelPool};
use tokio::time::timeout;

use crate::{Backups, api::MESSAGE_BYTES_MAX};

/// Beyond an upload's time limit, for the objects that it has begun.
const UPLOAD_GRACE: Duration = Duration::from_secs(180);
const ABANDON_TIMEOUT: Duration = Duration::from_millis(500);
/// Shared objects stay for the retention period, and for so many cuts at least.
const REPACK_CUTS_MIN: u64 = 32;

type Client = BackupPeerServiceClient<Channel>;

pub(crate) struct Peers<'a> {
    backups: &'a Backups,
    channels: ChannelPool,
}

impl<'a> Peers<'a> {
    pub(crate) fn new(backups: &'a Backups) -> Self {
        Self { backups, channels: ChannelPool::default() }
    }

    /// The partitions' start offsets, and whether another broker has attempted a cut since this one's last.
    pub(crate) async fn prepare(
        &self,
        attempt: u64,
        leaders: &Leaders,
        number: u64,
        copies: &Copies,
    ) -> Result<(BTreeMap<TopicPartition, Offset>, bool), String> {
        let me = self.backups.membership.id;
        let kept_cuts = self.backups.retention().as_millis() / self.backups.interval().as_millis().max(1);
        let calls = leaders.partitions.iter().map(|(broker, ids)| async move {
            let copies: Copies =
                ids.iter().map(|id| (*id, copies.get(id).cloned().unwrap_or_default())).collect();
            let request = pb::PrepareCutRequest {
                attempt,
                broker_id: me.0,
                copies: encode_copies(&copies),
                repack_below: number.saturating_sub(REPACK_CUTS_MIN.max(kept_cuts as u64)),
                metadata_index: leaders.index.0,
            };
            let response = self.call(*broker, async |mut client| client.prepare_cut(request).await).await?;
            Ok::<_, String>((copies, response))
        });
        let (mut starts, mut was_replaced) = (BTreeMap::new(), false);
        for (copies, response) in try_join_all(calls).await? {
            starts.extend(copies.into_keys().zip(response.log_start_offsets.into_iter().map(Offset)));
            was_replaced |= response.previous_broker_id.is_some_and(|previous| previous != me.0);
        }
        Ok((starts, was_replaced))
    }

    pub(crate) async fn note_ends(
        &self,
        attempt: u64,
        leaders: &Leaders,
    ) -> Result<BTreeMap<TopicPartition, End>, String> {
        let calls = leaders.partitions.iter().map(|(broker, ids)| async move {
            let partitions = ids
                .iter()
                .map(|id| pb::CutPartition { topic_id: topic_id_bytes(id.topic), partition: id.partition.0 });
            let request = pb::NoteCutEndsRequest {
                attempt,
                partitions: partitions.collect(),
                metadata_index: leaders.index.0,
            };
            let response = self.call(*broker, async |mut client| client.note_cut_ends(request).await).await?;
            let ends = response.ends.into_iter().map(|end| End {
                leader_epoch: LeaderEpoch(end.leader_epoch),
                high_watermark: Offset(end.high_watermark),
                last_stable_offset: Offset(end.last_stable_offset),
                last_epoch: end.last_epoch.map(LeaderEpoch),
            });
            Ok::<_, String>(ids.iter().copied().zip(ends))
        });
        Ok(try_join_all(calls).await?.into_iter().flatten().collect())
    }

    pub(crate) async fn upload(
        &self,
        brokers: BTreeSet<BrokerId>,
        request: pb::UploadCutRequest,
    ) -> Vec<Result<pb::UploadCutResponse, String>> {
        let limit = Duration::from_millis(request.time_limit_ms) + UPLOAD_GRACE;
        let calls = brokers.into_iter().map(|broker| async move {
            let call = self.call(broker, async |mut client| client.upload_cut(request).await);
            timeout(limit, call).await.map_err(|_| format!("broker {broker}: its upload timed out"))?
        });
        join_all(calls).await
    }

    /// A broker that this does not reach releases its logs later by itself.
    pub(crate) async fn abandon(&self, attempt: u64) {
        let image = self.backups.membership.metadata.image();
        let calls = image.alive_brokers().map(|broker| {
            self.call(broker.id, async move |mut client| {
                client.abandon_cut(pb::AbandonCutRequest { attempt }).await
            })
        });
        drop(timeout(ABANDON_TIMEOUT, join_all(calls)).await);
    }

    async fn call<T>(
        &self,
        broker: BrokerId,
        call: impl AsyncFnOnce(Client) -> Result<tonic::Response<T>, tonic::Status>,
    ) -> Result<T, String> {
        let response = call(self.client(broker)?).await;
        response
            .map(tonic::Response::into_inner)
            .map_err(|status| format!("broker {broker}: {}", status.message()))
    }

    fn client(&self, broker: BrokerId) -> Result<Client, String> {
        let image = self.backups.membership.metadata.image();
        let address =
            &image.broker(broker).ok_or_else(|| format!("broker {broker} is not registered"))?.grpc_address;
        let channel = self.channels.get(address).map_err(|error| one_line(&error))?;
        Ok(Client::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }
}
