//! A node whose service cannot write snapshots.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

use quorate::Engine;

use crate::PATIENCE;
use crate::watched::{Stateless, Watch, Watched};

/// Fails snapshots while the flag is set.
#[derive(Clone)]
struct Unwritable(Arc<AtomicBool>);

impl Watch<Stateless> for Unwritable {
    fn snapshot(&self, _: &Stateless) -> io::Result<()> {
        if self.0.load(Relaxed) { Err(io::Error::other("no encoding")) } else { Ok(()) }
    }
}

#[test]
fn node_is_not_ready_while_its_snapshots_keep_failing() {
    let (folder, fails) = (tempfile::tempdir().unwrap(), Arc::new(AtomicBool::new(false)));
    let builder = Engine::builder(folder.path()).set("threads.idle", "park");
    let engine = builder
        .open(Watched { service: Stateless, watch: Unwritable(Arc::clone(&fails)) })
        .unwrap();
    engine.execute(b"one", PATIENCE).unwrap();
    let (events, deadline) = (engine.node_events(), Instant::now() + PATIENCE);
    let snapshot_until = |is_problem: bool| loop {
        let _ = engine.snapshot();
        let status = quorate::runtime::ask(&engine.settings().node.admin_socket, "status");
        let status: serde_json::Value = serde_json::from_str(&status.unwrap()).unwrap();
        let health = &status["health"];
        let is_named = health["problems"].to_string().contains("snapshots have failed");
        if is_named == is_problem && health["ready"] == !is_problem {
            break;
        }
        assert!(Instant::now() < deadline, "{health}");
    };
    fails.store(true, Relaxed);
    snapshot_until(true);
    let mut texts = events.try_iter().map(|event| event.to_json().to_string());
    assert!(texts.any(|text| text.contains("no encoding; the disk has reported no error")));
    fails.store(false, Relaxed);
    snapshot_until(false);
}
