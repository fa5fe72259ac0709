//! Service discovery shared with Curator.

use zabra_recipes::discovery::{Discovery, ServiceInstance, ServiceType, UriSpec};
use zabra_testkit::eventually_async;

use crate::interop::peer::InteropSetup;

#[tokio::test]
#[ignore = "needs Curator"]
async fn zabra_and_curator_clients_discover_the_services_that_the_other_registered() {
    let meeting = InteropSetup::with_curator().await;
    let InteropSetup { server, client, peer: mut curator } = meeting;
    curator.execute(&["discovery", "/services"]).await;
    curator.execute(&["register", "web", "j", "10.0.0.1", "80", "from \u{e4} \"Java\"", "DYNAMIC"]).await;
    curator.execute(&["provide", "web"]).await;

    let discovery = Discovery::new(&client, "/services").unwrap();
    let provider = discovery.provider("web").load().await.unwrap();
    let theirs = provider.instance().unwrap().shared();
    assert_eq!((theirs.id.as_str(), theirs.uri().as_str()), ("j", "http://10.0.0.1:80"));
    assert_eq!(theirs.payload.as_ref().unwrap().text(), Some("from \u{e4} \"Java\""));
    assert_eq!((theirs.registration_time_utc, theirs.service_type), (7, ServiceType::Dynamic));
    // Re-serializing must reproduce Curator's JSON byte for byte.
    let (json, _) = client.get("/services/web/j").await.unwrap();
    assert_eq!(theirs.to_json(), json);

    let template = UriSpec::parse("{scheme}://{address}:{port}").unwrap();
    let mut ours =
        ServiceInstance::new("web").id("r").address("10.0.0.2").port(81).ssl_port(82).payload("from Rust");
    ours.registration_time_utc = 8;
    let ours = ours.uri_spec(template);
    let registration = discovery.register(ours.clone()).await.unwrap();
    let java = "j=http://10.0.0.1:80 null from \u{e4} \"Java\" 7 DYNAMIC";
    curator.query_until(&["up"], &format!("{{{java}, r=https://10.0.0.2:81 82 from Rust 8 DYNAMIC}}")).await;
    assert_eq!(curator.query(&["instances", "web"]).await, curator.query(&["up"]).await);
    assert_eq!(curator.query(&["names"]).await, "web");
    // Curator must see the instance being updated, disabled, and registered again in a new session.
    registration.update(ours.port(83).payload("changed")).await.unwrap();
    curator.query_until(&["up"], &format!("{{{java}, r=https://10.0.0.2:83 82 changed 8 DYNAMIC}}")).await;
    registration.update(registration.instance().enabled(false)).await.unwrap();
    curator.query_until(&["up"], &format!("{{{java}}}")).await;
    registration.update(registration.instance().enabled(true)).await.unwrap();
    server.expire(client.session_id()).await.unwrap();
    curator.query_until(&["up"], &format!("{{{java}, r=https://10.0.0.2:83 82 changed 8 DYNAMIC}}")).await;

    curator.execute(&["unregister"]).await;
    eventually_async("Java's is gone", async || provider.instances().len() == 1).await;
    registration.unregister().await.unwrap();
    curator.query_until(&["up"], "{}").await;
    curator.execute(&["register", "web", "n", "a", "1", "p", "DYNAMIC_SEQUENTIAL"]).await;
    eventually_async("a numbered one", async || {
        provider.instances().iter().any(|instance| instance.id == "n")
    })
    .await;
    let names = client.children("/services/web").await.unwrap();
    assert!(names.len() == 1 && names[0].len() == 11, "{names:?}");
}
