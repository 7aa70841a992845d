//! A service of any type.

use core::any::Any;
use core::ops::RangeInclusive;
use std::io::{self, Read, Write};

use quorate_machine::service::fix_acceptor::FixAcceptor;
use quorate_machine::service::schema::TypeFaults;
use quorate_machine::service::{
    Capacity, CloseReason, Context, QueryContext, Rejection, Reply, Role, Service, TextForm,
};

trait ServiceObject: Service + Any {
    fn duplicate(&self) -> AnyService;
}

impl<S: Service + Clone + 'static> ServiceObject for S {
    fn duplicate(&self) -> AnyService {
        AnyService::new(self.clone())
    }
}

pub struct AnyService(Box<dyn ServiceObject>);

impl AnyService {
    pub(crate) fn new(service: impl Service + Clone + 'static) -> Self {
        Self(Box::new(service))
    }

    pub(crate) fn downcast<S: Any>(self) -> S {
        super::downcast(self.0)
    }
}

#[allow(clippy::missing_trait_methods)] // the default `clone_from` is right
impl Clone for AnyService {
    fn clone(&self) -> Self {
        self.0.duplicate()
    }
}

impl Service for AnyService {
    forward! { &self:
        fn name() -> &'static str;
        fn version() -> u32;
        fn versions() -> RangeInclusive<u32>;
        fn text_form() -> Option<&dyn TextForm>;
        fn command_kind(start: &[u8]) -> u32;
        fn query(request: &[u8], reply: &mut Reply<'_>) -> Result<(), Rejection>;
        fn query_with(context: &QueryContext<'_>, request: &[u8], reply: &mut Reply<'_>)
            -> Result<(), Rejection>;
        fn snapshot(writer: &mut dyn Write) -> io::Result<()>;
        fn snapshot_collection(name: &str, writer: &mut dyn Write) -> io::Result<()>;
        fn state_hash() -> u64;
        fn capacity(index: usize) -> Option<Capacity>;
        fn faults_in_use() -> Option<TypeFaults>;
    }
    forward! { &mut self:
        fn set_version(version: u32);
        fn set_limit(index: usize, limit: u64);
        fn reserve(index: usize, room: u64);
        fn upgrade(context: &Context<'_>, from: u32);
        fn begin();
        fn keep();
        fn roll_back();
        fn apply(context: &Context<'_>, command: &[u8], reply: &mut Reply<'_>)
            -> Result<(), Rejection>;
        fn session_opened(context: &Context<'_>);
        fn session_closed(context: &Context<'_>, why: CloseReason);
        fn timer(context: &Context<'_>, id: u64) -> Result<(), Rejection>;
        fn role_changed(role: Role);
        fn as_fix_acceptor() -> Option<&mut dyn FixAcceptor>;
        fn restore(reader: &mut dyn Read) -> io::Result<()>;
    }
}
