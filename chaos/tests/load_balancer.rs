//! Addresses that outlive the host that has them: of a Service, and of the API. How long they may be
//! silent is a limit of `kontiki-bench addresses`.

use anyhow::Result;
use kontiki_chaos::address_failover;
use kontiki_lab::cluster::product;

#[test]
fn addresses_survive_the_loss_of_their_hosts() -> Result<()> {
    let moves = address_failover::run(product()?)?;
    for one in [&moves.service, &moves.api_planned, &moves.api_unplanned] {
        assert_ne!(one.from, one.to, "{moves:?}");
    }
    Ok(())
}
