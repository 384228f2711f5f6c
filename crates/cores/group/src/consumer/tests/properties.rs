use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Act {
    Beat(usize),
    /// The answer is lost.
    BeatUnheard(usize),
    Reconcile(usize),
    Leave(usize),
    /// A static member stops and starts again under another id.
    Restart(usize),
    /// It stops sending, and does not know that it is given up.
    FallSilent(usize),
    Wake(usize),
    Subscribe(usize, usize),
    Topics(i32, i32),
    Wait(i64),
    FailOver,
}

const SUBSCRIPTIONS: [&[&str]; 4] = [&["t", "u"], &["t"], &["u"], &[]];

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let who = || 0_usize..5;
    let act = prop_oneof![
        12 => who().prop_map(Act::Beat),
        3 => who().prop_map(Act::BeatUnheard),
        10 => who().prop_map(Act::Reconcile),
        1 => who().prop_map(Act::Leave),
        1 => who().prop_map(Act::Restart),
        1 => who().prop_map(Act::FallSilent),
        2 => who().prop_map(Act::Wake),
        1 => (who(), 0..SUBSCRIPTIONS.len()).prop_map(|(who, what)| Act::Subscribe(who, what)),
        1 => (1_i32..7, 0_i32..7).prop_map(|(t, u)| Act::Topics(t, u)),
        3 => (1_i64..9_000).prop_map(Act::Wait),
        1 => Just(Act::FailOver),
    ];
    proptest::collection::vec(act, 1..120)
}

struct Run {
    shard: Shard,
    clients: Vec<Client>,
    silent: Vec<bool>,
    lives: usize,
}

impl Run {
    fn new() -> Self {
        let mut shard = Shard::new(Config::default());
        shard.topics(&[("t", 6), ("u", 3)]);
        let clients = (0..5).map(|at| {
            let mut client = Client::new(&format!("m{at}"));
            client.topics = vec!["t".into(), "u".into()];
            client.instance_id = (at > 2).then(|| InstanceId::from(format!("i{at}")));
            client
        });
        Self { shard, clients: clients.collect(), silent: vec![false; 5], lives: 0 }
    }

    fn act(&mut self, act: &Act) {
        let shard = &mut self.shard;
        match *act {
            Act::Beat(who) if !self.silent[who] => drop(self.clients[who].beat(shard)),
            Act::BeatUnheard(who) if !self.silent[who] => self.clients[who].beat_unheard(shard),
            Act::Reconcile(who) => self.clients[who].reconcile(),
            Act::Leave(who) if !self.silent[who] => drop(self.clients[who].leave(shard, true)),
            Act::Restart(who) if !self.silent[who] && self.clients[who].instance_id.is_some() => {
                drop(self.clients[who].leave(shard, false));
                self.lives += 1;
                self.clients[who].id = format!("m{who}-{}", self.lives).into();
            }
            Act::FallSilent(who) => self.silent[who] = true,
            Act::Wake(who) => self.silent[who] = false,
            Act::Subscribe(who, what) => {
                let client = &mut self.clients[who];
                client.topics = SUBSCRIPTIONS[what].iter().map(|name| Arc::from(*name)).collect();
                client.says_all = true;
            }
            Act::Topics(t, u) => {
                // Topics only grow, or go.
                let now = |name| shard.image.topic_by_name(name).map_or(0, |topic| topic.partition_count());
                let (t, u) = (("t", t.max(now("t"))), ("u", u.max(now("u"))));
                if u.1 % 7 == 0 { shard.topics(&[t]) } else { shard.topics(&[t, u]) }
            }
            Act::Wait(millis) => shard.wait(millis),
            Act::FailOver => shard.fail_over(),
            Act::Beat(_) | Act::BeatUnheard(_) | Act::Leave(_) | Act::Restart(_) => {}
        }
        self.check();
    }

    /// Invariant: no two members that the coordinator knows work on one partition, whatever they have missed.
    fn check(&self) {
        self.shard.check_owners();
        let Some(group) = self.shard.group() else { return };
        let mut readers = BTreeMap::new();
        for client in
            self.clients.iter().filter(|client| client.epoch > 0 && group.members.contains_key(&client.id))
        {
            for of in &client.works_on {
                assert_eq!(readers.insert(of, &client.id), None, "{of} has two readers");
                // One that is told to begin anew forgets what it had, so the coordinator never knows less than it does.
                assert_eq!(
                    group.owners.get(of),
                    Some(&client.id),
                    "{of} is read by somebody else than its owner"
                );
            }
        }
    }

    /// Everybody does its part until nothing changes any more.
    fn settle(&mut self) {
        self.silent.fill(false);
        for _ in 0..40 {
            for client in &mut self.clients {
                drop(client.beat(&mut self.shard));
                client.reconcile();
            }
            self.check();
            self.shard.wait(1100);
        }
    }

    fn check_settled(&mut self) {
        let group = self.shard.group().unwrap();
        assert_eq!(group.state().name(), "Stable");
        let mut given: Vec<TopicPartition> =
            self.clients.iter().flat_map(|client| client.works_on.clone()).collect();
        let subscribed =
            |name: &str| self.clients.iter().any(|client| client.topics.iter().any(|one| &**one == name));
        let topics = self.shard.image.topics().filter(|topic| subscribed(topic.name.as_str()));
        let mut wanted: Vec<TopicPartition> =
            topics.flat_map(|topic| topic.iter().map(|(of, _)| of)).collect();
        given.sort();
        wanted.sort();
        assert_eq!(given, wanted, "not everything is read once");

        let (epoch, written) = (group.epoch.epoch, self.shard.log.len());
        for client in &mut self.clients {
            client.beat(&mut self.shard).unwrap();
        }
        assert_eq!(self.shard.group().unwrap().epoch.epoch, epoch);
        assert_eq!(self.shard.log.len(), written, "a quiet group writes");
    }
}

proptest! {
    #[test]
    fn one_owner_at_every_moment_and_everything_assigned_once_quiet(acts in acts()) {
        let mut run = Run::new();
        for act in &acts {
            run.act(act);
        }
        run.settle();
        run.check_settled();
        // A newcomer costs each of the others one revocation at the most.
        run.shard.fail_over();
        run.check_settled();
    }
}
