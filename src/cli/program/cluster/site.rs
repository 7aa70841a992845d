//! `quorate site`: shows the sites, and moves the votes between them.

use std::io::{self, Write};
use std::thread::sleep;
use std::time::Duration;

use quorate_admin::calls::HOLD_NOTICE;
use quorate_admin::deadline::Deadline;
use quorate_admin::protocol::Request;
use quorate_admin::protocol::response::OfferedPlan;
use quorate_admin::recovery::{Plan, PlanRequest, majority_warning};
use quorate_admin::sites::{Site, SiteList};
use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::frame::members::sites::SiteName;
use quorate_base::text::escape;
use quorate_data::node::admin::{Admin, NodeFlags};
use quorate_data::recovery::confirmation::ask_operator;
use quorate_sdk::config::units;
use serde_json::{Value, json};

use super::recover_running;
use crate::currency::listing;
use crate::failure::{Failure, Outcome};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node may take to notice what has happened at the other site.
const NOTICE_TIME: Duration = Duration::from_secs(3);

/// Show the sites, or make a standby site the active one
///
/// Only the members of the active site vote. Exits with 1 if a change is refused or times out.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    #[command(subcommand)]
    action: Action,
    /// Wait this long in all, not counting the confirmation
    #[arg(long, value_name = "TIME", default_value_t = 60, value_parser = units::seconds, global = true)]
    wait: u64,
    /// Print one JSON object
    #[arg(long, global = true)]
    json: bool,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Show each site and its lag; exit with 1 if this node may be outdated
    List,
    /// Move the votes and the leadership to a site, without loss
    Switch {
        /// The site
        #[arg(value_parser = site_name)]
        name: SiteName,
    },
    /// Rename a site
    Rename {
        /// Its name
        #[arg(value_parser = site_name)]
        old: SiteName,
        /// Its new name
        #[arg(value_parser = site_name)]
        new: SiteName,
    },
}

pub(super) fn site_name(text: &str) -> Result<SiteName, &'static str> {
    SiteName::new(text).ok_or(SiteName::RULE)
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    Caller { node: target.admin(), deadline: &deadline, json: args.json }.run(&args.action)
}

pub(super) fn print(out: &mut dyn Write, sites: &[Site]) -> io::Result<()> {
    for site in sites {
        writeln!(out, "{}", escape::text(&format!("site {}: {site}", site.name)))?;
    }
    Ok(())
}

/// Whether the site has the votes, or is to get them.
fn is_target(site: &Site) -> bool {
    [Site::ACTIVE, Site::ACTIVATING].contains(&site.state.as_str())
}

/// Whether the site has all the votes, and each of its members that can vote does.
fn is_in_charge(site: &Site) -> bool {
    let all_vote = site.current.iter().all(|node| site.voters.contains(node));
    site.state == Site::ACTIVE && !site.current.is_empty() && all_vote
}

pub(super) struct Caller<'a> {
    pub(super) node: Admin<'a>,
    pub(super) deadline: &'a Deadline,
    pub(super) json: bool,
}

impl Caller<'_> {
    fn run(&self, action: &Action) -> Outcome {
        match action {
            Action::List => return listing(self.node, || self.report(json!({}), true)),
            Action::Switch { name } => self.switch(*name)?,
            Action::Rename { old, new } => {
                self.node
                    .commit_change(&Request::RenameSite(*old, *new), self.deadline.remaining())?;
                self.wait_for(new.as_str(), NOTICE_TIME, |_| true);
            }
        }
        self.report(json!({}), true)
    }

    /// Prints the sites, unless the operator has declined. The JSON adds them to `object`.
    fn report(&self, mut object: Value, done: bool) -> Outcome {
        let sites = self.sites()?;
        object["sites"] = json!(sites);
        Ok(with_stdout(|out| {
            if self.json {
                writeln!(out, "{}", escape::json(&object.to_string()))?;
            } else if sites.is_empty() {
                writeln!(out, "this cluster has no sites")?;
            } else if done {
                print(out, &sites)?;
            }
            Ok(if done { EXIT_DONE } else { EXIT_FINDINGS })
        }))
    }

    /// Whether the node is at a site that does not have all the votes.
    pub(super) fn is_at_standby_site(&self) -> bool {
        self.node.status().is_ok_and(|status| {
            status.sites.iter().any(|site| {
                site.members.contains(&status.identity.node) && site.state != Site::ACTIVE
            })
        })
    }

    fn sites(&self) -> Result<Vec<Site>, Failure> {
        Ok(self.node.ask::<SiteList>(&Request::Sites)?.sites)
    }

    /// Returns whether this node has seen the site as `wanted` within `limit` and the deadline.
    fn wait_for(&self, name: &str, limit: Duration, wanted: impl Fn(&Site) -> bool) -> bool {
        let is_wanted = |site: &Site| site.name == name && wanted(site);
        let is_seen = || self.sites().is_ok_and(|sites| sites.iter().any(is_wanted));
        self.deadline.poll_at_most(limit, POLL_INTERVAL, is_seen)
    }

    fn agrees(
        &self,
        yes: bool,
        site: &str,
        plan: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<bool, Failure> {
        self.deadline.excluding(|| ask_operator(yes, self.json, "site", site, plan))
    }

    fn switch(&self, target: SiteName) -> Result<(), Failure> {
        let (node, name) = (self.node, target.as_str());
        node.ask_leader::<Value>(&Request::SwitchSite(target))?;
        let unfinished = |why: &dyn std::fmt::Display| {
            format!(
                "{why}. The cluster continues a switch that has begun; check `quorate site list`"
            )
        };
        loop {
            sleep(POLL_INTERVAL);
            // There is no leader during the transfer, and no forwarding without certificates.
            let leader = node.try_leader::<SiteList>(&Request::Sites);
            let leader = leader.map_err(|why| Failure::failed(unfinished(&why)))?;
            let sites =
                leader.as_ref().map_or_else(|| self.sites(), |list| Ok(list.sites.clone()))?;
            match (sites.iter().find(|site| site.name == name && is_target(site)), leader) {
                (Some(site), _) if is_in_charge(site) => {
                    self.wait_for(name, NOTICE_TIME, is_in_charge);
                    return Ok(());
                }
                (None, Some(SiteList { checking: None, refusal, .. })) => {
                    let why = refusal.as_deref().unwrap_or(
                        "the leader changed before the switch began, or another switch replaced it",
                    );
                    return Err(Failure::refused(escape::text(why)));
                }
                _ if self.deadline.has_passed() => {
                    let why = format!("site {name} is not active yet");
                    return Err(Failure::refused(unfinished(&why)));
                }
                _ => {}
            }
        }
    }

    /// Forces this node's site to continue after the active site is lost.
    pub(super) fn take_over(&self, down: &[u16], yes: bool) -> Outcome {
        let own = self.node.status()?.identity.node;
        let site = self.sites()?.into_iter().find(|site| site.members.contains(&own));
        let site = site.ok_or_else(|| Failure::refused("this node has no site"))?;
        let is_leaderless = || self.node.status().is_ok_and(|status| !status.quorum);
        self.deadline.poll_at_most(NOTICE_TIME, POLL_INTERVAL, is_leaderless);
        let request = PlanRequest { down: down.to_vec(), ..PlanRequest::default() };
        let OfferedPlan { plan, token, .. } =
            recover_running::plan(self.node, &Request::PlanTakeOver(request), self.deadline)?;
        let agreed = self.agrees(yes, &site.name, |out| show(out, &site, &plan))?;
        let confirm = || recover_running::confirm(self.node, &token, self.deadline);
        let opened = agreed.then(confirm).transpose()?;
        let mut object = json!(plan);
        object["opened"] = json!(opened);
        let all_vote = |site: &Site| {
            let mut expected =
                plan.members.iter().filter(|member| member.answers && member.rejoins);
            is_in_charge(site) && expected.all(|member| site.voters.contains(&member.node))
        };
        if agreed && !self.wait_for(&site.name, Duration::MAX, all_vote) {
            complain(&"warning: the site serves, but some of its members do not vote yet");
        }
        self.report(object, agreed)
    }

    /// Makes the returning members of a site discard their extra entries and follow.
    pub(super) fn rejoin(&self, lost: SiteName, yes: bool) -> Outcome {
        let name = lost.as_str();
        let sites = self.sites()?;
        let may_rejoin =
            |site: &Site| site.state == Site::STANDBY || !site.other_history.is_empty();
        let Some(site) = sites.iter().find(|site| site.name == name && may_rejoin(site)) else {
            return Err(Failure::refused(format!(
                "this node knows no standby site {name}; run the command at the site that took over"
            )));
        };
        let forks = if site.other_history.is_empty() {
            Vec::new()
        } else {
            quorate_data::recovery::since_fork::of_running(self.node, self.deadline)
        };
        let object = json!({ "since_fork": forks });
        let silent: Vec<_> =
            site.members.iter().filter(|it| !site.reachable.contains(it)).collect();
        let plan = |out: &mut dyn Write| {
            quorate_data::recovery::since_fork::show(out, &forks)?;
            if !silent.is_empty() {
                writeln!(
                    out,
                    "The nodes {silent:?} do not answer, so their logs were not compared.\n"
                )?;
            }
            writeln!(
                out,
                "The members of site {name} will discard all entries that the leader lacks, \
                 even acknowledged ones.\nEach saves them in quarantine/ and reports them (Q-1122)."
            )
        };
        if !self.agrees(yes, name, plan)? {
            return self.report(object, false);
        }
        self.node.commit_change(&Request::RejoinSite(lost), self.deadline.remaining())?;
        if self.wait_for(name, Duration::MAX, |site| site.ready && site.other_history.is_empty()) {
            return self.report(object, true);
        }
        Err(Failure::refused(format!(
            "site {name} is not ready yet. Its members rejoin once they run and reach the leader; \
             check `quorate site list`"
        )))
    }
}

fn show(out: &mut dyn Write, site: &Site, plan: &Plan) -> io::Result<()> {
    let (name, time, entry) = (escape::text(&site.name), escape::text(&plan.written), plan.entry);
    writeln!(
        out,
        "Site {name} would become the active site, led by node {}.\n\n\
         kept      the newest log of the nodes that answer, up to entry {entry}\n\
         lost      later entries: at worst, every command and revocation acknowledged since {time}\n\
         {}holds     {HOLD_NOTICE}\n",
        plan.node,
        plan.fork_rows()
    )?;
    for member in plan.members.iter().filter(|member| member.node != plan.node) {
        let state = match (member.answers, member.rejoins) {
            (true, true) => "answers; votes once it has caught up",
            (true, false) => "answers",
            (false, true) => "NO ANSWER, although it is at this site and may have a newer log",
            (false, false) => "no answer",
        };
        writeln!(out, "node {:<4} {:<16} {state}", member.node, escape::text(&member.name))?;
    }
    write!(out, "{}", majority_warning(&plan.silent_majority))?;
    writeln!(
        out,
        "\nMake sure that the nodes that do not answer are down, or both sites will lead until they meet."
    )
}
