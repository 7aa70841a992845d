//! Reads a request's body, within limits of size and time.

use std::time::Duration;

use axum::body::{Body, HttpBody};
use http_body_util::BodyExt;

use crate::problem::{Kind, Problem};

const BODY_BYTES_MAX: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// A refused body is read up to this length. Closing the connection earlier would reset it, and many
/// clients would then never see the response.
const DISCARDED_BYTES_MAX: usize = 16 << 20;

pub async fn read(body: Body) -> Result<Vec<u8>, Problem> {
    let mut bytes = Vec::new();
    let length = receive(body, |chunk| {
        bytes.extend_from_slice(&chunk[..chunk.len().min(BODY_BYTES_MAX - bytes.len())]);
    });
    if length.await? > BODY_BYTES_MAX {
        return Err(too_long());
    }
    Ok(bytes)
}

/// Reads the body of a refused request, so that its connection stays usable.
pub async fn discard(body: Body) {
    // The request already has its problem.
    let _ = receive(body, |_| {}).await;
}

/// Returns the body's length.
async fn receive(mut body: Body, mut take: impl FnMut(&[u8])) -> Result<usize, Problem> {
    if body.size_hint().lower() > DISCARDED_BYTES_MAX as u64 {
        return Err(too_long());
    }
    let chunks = async {
        let mut length = 0;
        while length <= DISCARDED_BYTES_MAX
            && let Some(frame) = body.frame().await
        {
            let frame = frame.map_err(|error| Kind::SlowBody.because(error))?;
            if let Some(chunk) = frame.data_ref() {
                length += chunk.len();
                take(chunk);
            }
        }
        Ok(length)
    };
    tokio::time::timeout(BODY_TIMEOUT, chunks).await.unwrap_or_else(|_| {
        Err(Kind::SlowBody.because(format!("the body took longer than {BODY_TIMEOUT:?}")))
    })
}

fn too_long() -> Problem {
    Kind::TooLong.because(format!("the body exceeds the limit of {BODY_BYTES_MAX} bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn body_is_read_whole_or_refused() {
        let longest = vec![7; BODY_BYTES_MAX];
        assert_eq!(read(longest.clone().into()).await.unwrap(), longest);
        let longer = read(vec![7; BODY_BYTES_MAX + 1].into()).await;
        assert_eq!(longer.unwrap_err().kind, Kind::TooLong);
        let endless =
            futures_util::stream::repeat_with(|| Ok::<_, std::io::Error>(vec![7; 1 << 16]));
        assert_eq!(read(Body::from_stream(endless)).await.unwrap_err().kind, Kind::TooLong);
    }
}
