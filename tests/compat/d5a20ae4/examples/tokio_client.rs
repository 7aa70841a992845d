//! Tasks of a tokio runtime share one session with a ledger group: `tokio_client CLIENT_FILE`.

#[path = "ledger/service.rs"]
mod service;

use quorate::Client;
use quorate::client::ClientError;
use service::{Command, Ledger, Reject};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let file = std::env::args().nth(1).ok_or("usage: tokio_client CLIENT_FILE")?;
    let client = Client::<Ledger>::connect(file).await?;
    for (account, balance) in [(100, 1_000), (101, 0)] {
        match client.execute(&Command::Open { account, balance }).await {
            Ok(_) | Err(ClientError::Service(Reject::Exists(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }

    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..10 {
        let client = client.clone();
        tasks.spawn(async move {
            client.execute(&Command::Transfer { from: 100, to: 101, amount: 5 }).await
        });
    }
    for result in tasks.join_all().await {
        result?;
    }

    println!("account 101 has {:?}", client.query(&101).await?);
    Ok(client.close().await?)
}
