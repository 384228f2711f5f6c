//! Sweeps and audits of backups with a long past, in a directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use futures::future::LocalBoxFuture;
use semel_metadata::{ClusterImage, testing};
use semel_model::{MetadataIndex, TopicId};

use super::*;
use crate::{
    Bucket,
    backup::{
        audit::Audit,
        read::{Walk, read_page},
    },
};

const RETENTION: Millis = Millis(1000);

/// Cut n is taken at the time 100 n.
struct Backup {
    dir: tempfile::TempDir,
    bucket: Bucket,
    requests: Arc<AtomicUsize>,
    image: ClusterImage,
    newest: CutManifest,
    sweep: Sweep,
    objects: u64,
}

fn image_with(topic: u8) -> ClusterImage {
    let mut image = ClusterImage::new();
    image.apply(MetadataIndex(topic.into()), &testing::topic_created("t", TopicId::from_bytes([topic; 16])));
    image
}

fn id(topic: u8, partition: i32) -> TopicPartition {
    TopicPartition { topic: TopicId::from_bytes([topic; 16]), partition: PartitionIndex(partition) }
}

impl Backup {
    fn new() -> Self {
        let (dir, requests) = (tempfile::tempdir().unwrap(), Arc::<AtomicUsize>::default());
        let counted = requests.clone();
        let bucket =
            Bucket::directory(dir.path()).unwrap().observed(move |_| _ = counted.fetch_add(1, Relaxed));
        for name in ["backup/cuts", "backup/data"] {
            fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        let newest = CutManifest { partitions: [].into(), ..cut(name(0, 0), PartitionCopy::default()) };
        let mut backup =
            Self { dir, bucket, requests, image: image_with(9), newest, sweep: Sweep::default(), objects: 0 };
        let mut object = backup.object();
        let bytes = semel_proto::metadata::encode_image(&backup.image);
        backup.newest.image = vec![object.add(vec![bytes.clone()], 0..bytes.len() as i64)];
        backup.store(object);
        backup
    }

    fn object(&mut self) -> DataObject {
        self.objects += 1;
        DataObject::new(ObjectId {
            cut: self.newest.name.number + 1,
            id: self.objects.wrapping_mul(0x9e37_79b9_7f4a_7c15),
        })
    }

    /// Without the syncs of a `put`.
    fn store(&self, object: DataObject) {
        if !object.is_empty() {
            fs::write(self.dir.path().join(object.id.key()), object.pieces.concat()).unwrap();
        }
    }

    /// Adds one offset to each of these partitions, and keeps so many.
    fn take_cut(&mut self, grown: &[(TopicPartition, i64)]) {
        for topic in grown.chunk_by(|one, next| one.0.topic == next.0.topic) {
            let (mut pack, mut pages) = (self.object(), self.object());
            for (id, kept) in topic {
                let copy = self.newest.partitions.entry(*id).or_default();
                copy.push(Extent {
                    is_shared: false,
                    ..pack.add(vec!["x".into()], copy.end.0..copy.end.0 + 1)
                });
                copy.local_start = copy.local_start.max(copy.end.plus(-kept));
                let start = copy.local_start.0;
                copy.log.retain(|extent| extent.end > start);
                fold_pages(&mut copy.log, &mut pages);
            }
            self.store(pack);
            self.store(pages);
        }
        self.newest.name = name(self.newest.name.number + 1, self.newest.name.number);
        fs::write(self.dir.path().join(self.newest.name.key()), encode_cut(&self.newest).unwrap()).unwrap();
    }

    async fn round<T>(&self, is_on: bool, work: impl AsyncFnOnce(&Round<'_>) -> T) -> T {
        let bucket = &self.bucket;
        let delete = |keys: Vec<String>| -> LocalBoxFuture<'_, _> {
            Box::pin(async move { Ok(bucket.delete(&keys).await?) })
        };
        let now = Timestamp(self.newest.name.time.0 + if is_on { 0 } else { RETENTION.0 + 1 });
        work(&Round { bucket, image: &self.image, now, retention: RETENTION, is_on, delete: &delete }).await
    }

    /// Returns the requests that it took.
    async fn sweep(&mut self, is_on: bool) -> RoundResult<usize> {
        let (mut sweep, before) = (std::mem::take(&mut self.sweep), self.requests.load(Relaxed));
        while self.round(is_on, async |round| sweep.run(round).await).await? == Swept::Partly {}
        Ok(self.requests.load(Relaxed) - before)
    }

    async fn stored(&self) -> BTreeSet<ObjectId> {
        self.bucket.list(DATA).await.unwrap().iter().filter_map(|one| ObjectId::parse(&one.key)).collect()
    }

    /// By reading every page of every cut.
    async fn needed(&self) -> BTreeSet<ObjectId> {
        let (mut needed, mut pages) = (BTreeSet::new(), BTreeMap::new());
        for name in list_cuts(&self.bucket).await.unwrap() {
            let cut = read_cut(&self.bucket, name).await.unwrap();
            needed.extend(cut.image.iter().map(|extent| extent.object));
            for mut walk in cut.partitions.values().map(Walk::new) {
                while let Some(extent) = walk.next() {
                    needed.insert(extent.object);
                    if extent.depth > 0 && !pages.contains_key(&extent) {
                        pages.insert(extent, read_page(&self.bucket, &extent).await.unwrap());
                    }
                    walk.enter(pages.get(&extent).map_or(&[], Vec::as_slice));
                }
            }
        }
        needed
    }

    async fn oldest(&self) -> u64 {
        oldest_cut(&self.bucket).await.unwrap().unwrap().number
    }
}

#[tokio::test]
async fn a_sweep_leaves_exactly_what_the_cuts_need() {
    let (mut backup, mut random) = (Backup::new(), 1_u64);
    let mut draw = |below: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (random >> 33) % below
    };
    let all = [
        (id(1, 0), 3),
        (id(1, 1), 40),
        (id(2, 0), 280),
        (id(2, 1), 20),
        (id(3, 0), i64::MAX),
        (id(3, 1), 100),
    ];
    for number in 1..=700 {
        match draw(150) {
            0 => backup.newest.partitions.retain(|id, _| id.topic != all[0].0.topic),
            1 => {
                let copy = backup.newest.partitions.entry(all[5].0).or_default();
                (copy.end, copy.log) = (copy.local_start, Vec::new());
            }
            _ => {}
        }
        backup.take_cut(&all.into_iter().filter(|_| draw(4) > 0).collect::<Vec<_>>());
        if number > 11 && draw(30) == 0 {
            backup.sweep(true).await.unwrap();
            assert_eq!(backup.oldest().await, number - 11);
            assert_eq!(backup.stored().await, backup.needed().await, "after cut {number}");
        }
    }
    backup.sweep(false).await.unwrap();
    assert_eq!(backup.bucket.list("").await.unwrap(), []);
}

#[tokio::test]
async fn requests_do_not_grow_with_the_past() {
    let mut backup = Backup::new();
    let grown = [(id(1, 0), i64::MAX), (id(2, 0), 20)];
    (0..4200).for_each(|_| backup.take_cut(&grown));
    let before = backup.requests.load(Relaxed);
    let mut cuts = NewestFirst::new(&backup.bucket, 0).await.unwrap();
    assert_eq!(cuts.find(|_| true).await.unwrap(), Some(backup.newest.name));
    assert!(backup.requests.load(Relaxed) - before <= 4);
    for number in [3001, 3000, 7] {
        assert_eq!(cuts.find(|cut| cut.number <= number).await.unwrap(), Some(name(number, number - 1)));
    }
    assert_eq!(cuts.find(|_| false).await.unwrap(), None);

    backup.sweep(true).await.unwrap();
    assert_eq!(backup.stored().await, backup.needed().await);
    (0..20).for_each(|_| backup.take_cut(&grown));
    let requests = backup.sweep(true).await.unwrap();
    assert!(requests <= 25, "{requests}");
    assert_eq!(backup.stored().await, backup.needed().await);
}

#[tokio::test]
async fn held_cuts_forks_and_other_clusters_keep_their_objects() {
    let mut backup = Backup::new();
    (0..20).for_each(|_| backup.take_cut(&[(id(1, 0), 2)]));
    // A broker that was replaced has continued cut 2.
    let mut fork = read_cut(&backup.bucket, name(2, 1)).await.unwrap();
    fork.name = CutName { id: 99, ..name(19, 2) };
    write_cut(&backup.bucket, &fork).await.unwrap();

    let own = std::mem::replace(&mut backup.image, image_with(8));
    for is_on in [true, false] {
        assert!(backup.sweep(is_on).await.unwrap_err().to_string().contains("an earlier cluster"));
    }
    assert_eq!(backup.oldest().await, 1);
    backup.image = own;

    Hold { number: 5, until: Timestamp(2050), id: 1 }.write(&backup.bucket).await.unwrap();
    backup.sweep(true).await.unwrap();
    assert_eq!(backup.oldest().await, 5);
    backup.take_cut(&[]);
    backup.sweep(true).await.unwrap();
    assert_eq!((backup.oldest().await, Hold::list(&backup.bucket).await.unwrap()), (10, Vec::new()));
    assert_eq!(backup.stored().await, backup.needed().await);
}

#[tokio::test]
async fn the_audit_finds_damage_and_orphans_and_then_reads_no_more() {
    let mut backup = Backup::new();
    (0..18).for_each(|_| backup.take_cut(&[(id(1, 0), i64::MAX)]));
    backup.sweep(true).await.unwrap();
    let step = async |audit: &mut Audit| {
        let found = backup
            .round(true, async |round| audit.step(round, &backup.newest, Duration::ZERO).await)
            .await
            .unwrap();
        (found.damage.values().map(Error::to_string).collect::<String>(), found.deleted)
    };
    let mut audit = Audit::new(0);
    for cut in [2, 17] {
        DataObject::new(ObjectId { cut, id: 0 }).write(&backup.bucket).await.unwrap();
    }
    for deleted in [1, 0, 0] {
        assert_eq!(step(&mut audit).await, (String::new(), deleted));
    }

    let copy = &backup.newest.partitions[&id(1, 0)];
    let file = backup.dir.path().join(log_extents(&backup.bucket, copy).await.unwrap()[1].object.key());
    fs::write(&file, [0; 9]).unwrap();
    assert_eq!(step(&mut audit).await.0, "");
    assert!(step(&mut Audit::new(0)).await.0.contains("checksum"));
    fs::write(&file, [0; 3]).unwrap();
    assert!(step(&mut audit).await.0.contains("truncated"));
    fs::remove_file(backup.dir.path().join(copy.log[0].object.key())).unwrap();
    assert!(step(&mut audit).await.0.contains("does not exist"));
}
