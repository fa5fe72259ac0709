//! Users test with tokio's paused clock. This test is outside of `zabra-embedded`, because with tokio's `test-util`
//! feature the products' tests could reuse none of the products' crates.

use zabra_client::blocking::Client;

#[tokio::test(start_paused = true)]
async fn embedded_server_works_with_a_paused_tokio_clock() {
    let server = zabra_embedded::Server::start().await.unwrap();
    let address = server.address().to_string();
    let read = move || Client::builder().connect_blocking(&address).unwrap().get("/zookeeper").wait();
    tokio::task::spawn_blocking(read).await.unwrap().unwrap();
    server.kill().await;
}
