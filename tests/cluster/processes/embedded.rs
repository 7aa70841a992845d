//! An edge within another program, with a module that is a part of that program too.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::group::{PATIENCE, err, out};
use crate::processes::site::{Site, edge_has};
use quorate::frame::locations::RecordId;
use quorate::runtime::config::ConfigBuilder;
use quorate::runtime::{
    EdgeOptions, Engine, LocationModule, LogKeeping, ModuleContext, OwnModules, run_edge,
};
use quorate::service::Echo;
use quorate::types::NodeId;

type Told = Arc<Mutex<Vec<&'static str>>>;

struct Lamp(ModuleContext, Told);

impl LocationModule for Lamp {
    fn run(&mut self, method: &str, text: &str) -> Result<String, String> {
        match method {
            "dim" => Ok(format!("{} to {text}, {}", self.0.id, self.0.token().claim.name())),
            "ask" => {
                let (system, name) = text.split_once(' ').unwrap();
                Ok(self.0.call((system, name, 1), "dim", "1", PATIENCE).to_string())
            }
            "burst" => panic!("as it was told"),
            _ => Err("a lamp only dims".into()),
        }
    }

    fn takes_foreign_calls(&self) -> bool {
        self.0.name == "open"
    }
}

impl Drop for Lamp {
    fn drop(&mut self) {
        self.1.lock().unwrap().push("ends");
    }
}

fn lamps(told: &Told) -> OwnModules {
    let told = Arc::clone(told);
    OwnModules::default().with("lamp", move |charge| {
        told.lock().unwrap().push("begins");
        Ok(Box::new(Lamp(charge, Arc::clone(&told))))
    })
}

fn options(site: &Site, told: &Told, stop: &Arc<AtomicBool>) -> EdgeOptions {
    let node = |text: &str| {
        let (node, at) = text.split_once('=').unwrap();
        (NodeId(node.parse().unwrap()), at.parse().unwrap())
    };
    EdgeOptions {
        location: RecordId::new("london").unwrap(),
        data_dir: site.group.path().join("embedded"),
        secret: site.secret.clone(),
        trust: site.trust.clone(),
        nodes: site.nodes(true).split(',').map(node).collect(),
        program: PathBuf::new(),
        drivers: None,
        modules: Some(lamps(told)),
        guard_key: None,
        clients: None,
        log: LogKeeping { bytes: 0, bytes_per_second: 0 },
        stop: Arc::clone(stop),
    }
}

#[test]
fn a_location_is_handed_over_whose_module_is_within_the_program() {
    let mut site = Site::by_wires("1h");
    let lead = site.leader();
    site.done(lead, &["system", "create", "room", "--location", "london"]);
    site.done(lead, &["module", "create", "desk-lamp", "--system", "room", "--driver", "lamp"]);
    let (told, stop) = (Told::default(), Arc::new(AtomicBool::new(false)));
    let options = options(&site, &told, &stop);
    let edge = thread::spawn(move || run_edge(&options, &mut |_| {}));
    site.until("the edge has it", edge_has);
    let ask = |site: &Site, method: &str| {
        let output = site.group.run(lead, "location", &["exec", "desk-lamp", method, "3"]);
        (output.status.code().unwrap(), out(&output) + &err(&output))
    };
    let until_it_dims = |site: &Site| {
        let deadline = Instant::now() + PATIENCE;
        while ask(site, "dim") != (0, "desk-lamp to 3, granted\n".into()) {
            assert!(Instant::now() < deadline, "{:?}", ask(site, "dim"));
            thread::sleep(Duration::from_millis(20));
        }
    };
    until_it_dims(&site);
    let (code, said) = ask(&site, "sing");
    assert_eq!((code, said.contains("failed: a lamp only dims")), (1, true), "{said}");

    // One that panics may have done it, and is made anew.
    assert_eq!(ask(&site, "burst").0, 3);
    until_it_dims(&site);
    assert_eq!(*told.lock().unwrap(), ["begins", "ends", "begins"]);

    site.done(lead, &["take-over", "london"]);
    assert_eq!(told.lock().unwrap().last(), Some(&"ends"), "before the group has it");
    assert_ne!(ask(&site, "dim").0, 0, "the group has no such module");
    site.done(lead, &["restore", "london"]);
    until_it_dims(&site);
    stop.store(true, Ordering::Relaxed);
    assert_eq!(edge.join().unwrap(), Ok(()));
    assert_eq!(*told.lock().unwrap(), ["begins", "ends", "begins", "ends", "begins", "ends"]);
}

#[test]
fn modules_within_programs_call_each_other_at_an_edge_and_at_the_group() {
    let mut site = Site::by_wires("1h");
    let lead = site.leader();
    site.done(lead, &["create", "paris"]);
    site.done(lead, &["hold", "paris"]);
    for (location, system) in [("london", "room"), ("paris", "hall")] {
        site.done(lead, &["system", "create", system, "--location", location]);
        for name in ["open", "shut"] {
            let module = ["module", "create", &format!("{system}-{name}"), "--name", name];
            site.done(lead, &[&module[..], &["--system", system, "--driver", "lamp"]].concat());
        }
    }
    site.done(lead, &["take-over", "paris", "--void"]);
    site.group.stop_all();
    let (told, stop) = (Told::default(), Arc::new(AtomicBool::new(false)));
    let _nodes = [0, 1, 2].map(|node| {
        let engine = Engine::node_of(ConfigBuilder::new().file(&site.group.nodes[node].file));
        let engine = engine.set("edge.listen", &site.door(node).to_string());
        engine.modules(lamps(&told)).open(Echo::new()).unwrap()
    });
    let options = options(&site, &told, &stop);
    let edge = thread::spawn(move || run_edge(&options, &mut |_| {}));
    for (who, whom, hears) in [
        ("room-open", "room shut", "room-shut to 1, granted"),
        ("room-shut", "hall open", "hall-open to 1, failover"),
        ("hall-shut", "room open", "room-open to 1, granted"),
        (
            "room-open",
            "hall shut",
            "not done: the module does not accept calls from other locations",
        ),
        ("hall-open", "room none", "not done: system \"room\" has no module \"none\" 1"),
    ] {
        let ask = || site.group.run(0, "location", &["exec", who, "ask", whom]);
        let deadline = Instant::now() + PATIENCE;
        while out(&ask()).trim() != hears {
            assert!(Instant::now() < deadline, "{who} asks {whom}: {:?}", ask());
            thread::sleep(Duration::from_millis(100));
        }
    }
    stop.store(true, Ordering::Relaxed);
    assert_eq!(edge.join().unwrap(), Ok(()));
}
