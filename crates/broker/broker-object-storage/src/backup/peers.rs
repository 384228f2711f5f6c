//! The calls that the broker which takes a cut makes to the leaders, itself included.

use semel_bucket::backup::{Copies, decode_copies, encode_copies};
use semel_model::{BrokerId, LeaderEpoch, Offset, causes::one_line};
use semel_node::transport::grpc::{Channel, ChannelPool};
use semel_object_storage::cut::{End, LeaderCall, LeaderUpload, Prepared};
use semel_proto::{
    internal::v1::{self as pb, backup_peer_service_client::BackupPeerServiceClient},
    metadata::{decode_batch, topic_id_bytes},
};

use crate::backup::{Backups, api::MESSAGE_BYTES_MAX};

type Client = BackupPeerServiceClient<Channel>;

pub(crate) struct Peers<'a> {
    backups: &'a Backups,
    channels: ChannelPool,
}

impl<'a> Peers<'a> {
    pub(crate) fn new(backups: &'a Backups) -> Self {
        Self { backups, channels: ChannelPool::default() }
    }

    pub(crate) async fn prepare(
        &self,
        call: &LeaderCall,
        copies: Copies,
        repack_below: u64,
    ) -> Result<Prepared, String> {
        let request = pb::PrepareCutRequest {
            attempt: call.attempt,
            broker_id: self.backups.membership.id.0,
            copies: encode_copies(&copies),
            repack_below,
            metadata_index: call.index.0,
        };
        let response = self.call(call.leader, async |mut client| client.prepare_cut(request).await).await?;
        Ok(Prepared {
            starts: copies.into_keys().zip(response.log_start_offsets.into_iter().map(Offset)).collect(),
            previous_taker: response.previous_broker_id.map(BrokerId),
        })
    }

    pub(crate) async fn note_ends(&self, call: &LeaderCall) -> Result<Vec<End>, String> {
        let ids = call.partitions.iter();
        let partitions =
            ids.map(|id| pb::CutPartition { topic_id: topic_id_bytes(id.topic), partition: id.partition.0 });
        let request = pb::NoteCutEndsRequest {
            attempt: call.attempt,
            partitions: partitions.collect(),
            metadata_index: call.index.0,
        };
        let response = self.call(call.leader, async |mut client| client.note_cut_ends(request).await).await?;
        let ends = response.ends.into_iter().map(|end| End {
            leader_epoch: LeaderEpoch(end.leader_epoch),
            high_watermark: Offset(end.high_watermark),
            last_stable_offset: Offset(end.last_stable_offset),
            last_epoch: end.last_epoch.map(LeaderEpoch),
        });
        Ok(ends.collect())
    }

    pub(crate) async fn upload(
        &self,
        leader: BrokerId,
        request: pb::UploadCutRequest,
    ) -> Result<LeaderUpload, String> {
        let response = self.call(leader, async |mut client| client.upload_cut(request).await).await?;
        Ok(LeaderUpload {
            copies: decode_copies(&response.copies).ok_or("a leader's response is malformed")?,
            tier_pointers: decode_batch(response.tier_pointers).map_err(|error| one_line(&error))?,
            is_out_of_time: response.is_out_of_time,
            error: response.error,
        })
    }

    pub(crate) async fn abandon(&self, broker: BrokerId, attempt: u64) -> Result<(), String> {
        let request = pb::AbandonCutRequest { attempt };
        self.call(broker, async |mut client| client.abandon_cut(request).await).await.map(drop)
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
