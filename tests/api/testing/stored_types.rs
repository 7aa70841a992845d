//! Mistakes in stored types, which the state hash does not show.

use quorate::Engine;
use quorate::testing::{Harness, Replay};
use quorate::typed::prelude::*;

/// A module with a service whose only command stores `$value`.
macro_rules! storing {
    ($module:ident, $value:expr, $stored:item) => {
        mod $module {
            use quorate::typed::prelude::*;

            #[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
            $stored

            state! { pub(super) struct Store { pub(super) values: Map<u8, Stored> } }

            impl Machine for Store {
                const NAME: &'static str = "store";
                type Command = u8;
                type Reply = ();
                type Error = ();
                type Query = ();
                type Answer = ();
                type Event = ();
                fn apply(&mut self, _: &mut Cx<'_, Self>, key: u8) -> Result<(), ()> {
                    self.values.insert(key, $value);
                    Ok(())
                }
                fn query(&self, (): ()) {}
            }
        }
    };
}

storing! { original, Stored::Buy, pub(super) enum Stored { Buy, Sell } }
storing! { reordered, Stored::Sell, pub(super) enum Stored { Sell, Buy } }
storing! { tagged, Stored::Buy, #[serde(tag = "side")] pub(super) enum Stored { Buy, Sell } }
storing! { skipped, Stored { size: 1, fee: 1 }, pub(super) struct Stored { size: u64, #[serde(skip)] pub(super) fee: u64 } }

#[test]
fn restart_loses_what_the_snapshot_omits() {
    let mut store = Harness::new(skipped::Store::default());
    let session = store.open(None);
    store.execute(session, &0).unwrap();
    assert_eq!(store.state().values.get(&0).unwrap().fee, 1);
    store.restart().unwrap();
    assert_eq!(store.state().values.get(&0).unwrap().fee, 0);
}

#[test]
#[should_panic(expected = "Stored")]
fn harness_refuses_an_unreadable_type() {
    let _ = Harness::new(tagged::Store::default());
}

#[test]
fn harness_and_replay_refuse_reordered_variants() {
    let error = Harness::new(original::Store::default())
        .restart_with(reordered::Store::default())
        .unwrap_err();
    assert!(error.to_string().contains("Buy"), "{error}");

    let folder = tempfile::tempdir().unwrap();
    let engine = Engine::builder(folder.path())
        .set("threads.idle", "park")
        .open(original::Store::default())
        .unwrap();
    engine.execute(&[0], Duration::from_secs(60)).unwrap();
    engine.stop();
    let mut replay =
        Replay::open(folder.path().join("node-0"), reordered::Store::default()).unwrap();
    let error = std::iter::from_fn(|| replay.step().transpose()).find_map(Result::err).unwrap();
    assert!(error.reason.contains("Buy") && replay.state().values.is_empty(), "{error}");
}

#[cfg(feature = "sim")]
#[test]
fn simulation_names_the_type() {
    use quorate::testing::{Cause, Simulation};

    fn of<M: Machine<Command = u8> + Default>() -> Simulation<M> {
        Simulation::new(M::default).workload(|_| 0)
    }
    for (result, cause) in [
        (of::<skipped::Store>().run([0]), Cause::Snapshot),
        (of::<tagged::Store>().run([0]), Cause::Encoding),
        (of::<reordered::Store>().upgrade_from(original::Store::default).run([0]), Cause::Upgrade),
    ] {
        let failure = result.unwrap_err();
        assert!(failure.cause == cause && failure.detail.contains("Stored"), "{failure}");
    }
}
