//! The header of a shard's checkpoint, without its checksum. `checkpoints.rs` shows the layout.

use semel_model::{LeaderEpoch, Offset, Timestamp, TopicId};

pub(crate) struct CheckpointHeader {
    pub(crate) topic: TopicId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) position: Offset,
    pub(crate) written: Timestamp,
    pub(crate) generation: u64,
    pub(crate) parts: u32,
}

impl CheckpointHeader {
    pub(crate) fn decode(mut header: &[u8]) -> Option<Self> {
        let topic = TopicId::from_bytes(take(&mut header)?);
        let leader_epoch = LeaderEpoch(i32::from_be_bytes(take(&mut header)?));
        let position = Offset(i64::from_be_bytes(take(&mut header)?));
        let written = Timestamp(i64::from_be_bytes(take(&mut header)?));
        let generation = u64::from_be_bytes(take(&mut header)?);
        let parts = u32::from_be_bytes(take(&mut header)?);
        Some(Self { topic, leader_epoch, position, written, generation, parts })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut header = Vec::with_capacity(52);
        header.extend_from_slice(&self.topic.to_bytes());
        header.extend_from_slice(&self.leader_epoch.get().to_be_bytes());
        header.extend_from_slice(&self.position.get().to_be_bytes());
        header.extend_from_slice(&self.written.get().to_be_bytes());
        header.extend_from_slice(&self.generation.to_be_bytes());
        header.extend_from_slice(&self.parts.to_be_bytes());
        header
    }
}

fn take<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
    let (bytes, rest) = from.split_first_chunk::<N>()?;
    *from = rest;
    Some(*bytes)
}
