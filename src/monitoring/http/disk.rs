//! File reads for route handlers. They run on another thread, so a stalled disk does not stall the server.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::timeout;

const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a read has no result. `E` is the error of the read itself.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError<E> {
    #[error("{0}")]
    Failed(E),
    #[error(transparent)]
    Panicked(JoinError),
    #[error("the node's disk did not answer within 2 s")]
    TimedOut,
}

/// Runs one read at a time, so a stalled disk holds only one thread.
#[derive(Default)]
pub(super) struct DiskReader(Arc<Mutex<()>>);

impl DiskReader {
    pub(super) async fn run<T: Send + 'static, E: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, ReadError<E>> {
        let reading = async {
            let turn = Arc::clone(&self.0).lock_owned().await;
            let task = spawn_blocking(move || {
                let _turn = turn;
                read()
            });
            task.await.map_err(ReadError::Panicked)?.map_err(ReadError::Failed)
        };
        let result = timeout(READ_TIMEOUT, reading).await;
        result.unwrap_or(Err(ReadError::TimedOut))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_read_times_out_and_the_next_one_follows_it() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let (reader, (release, stalled)) =
            (DiskReader::default(), std::sync::mpsc::channel::<()>());
        let first = reader.run(move || stalled.recv());
        assert!(runtime.block_on(first).unwrap_err().to_string().contains("did not answer"));
        assert!(reader.0.try_lock().is_err(), "the stalled read keeps its turn");
        drop(release);
        drop(runtime.block_on(reader.0.lock()));
        assert_eq!(runtime.block_on(reader.run(|| "7".parse::<u8>())).unwrap(), 7);
    }
}
