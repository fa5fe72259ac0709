"""Rolling upgrades, while the cluster's DNS caches the pods' old addresses."""

from collections.abc import Iterator, Sequence

from kube import PREVIOUS_RELEASE, Context, Release, Tls, Writer, expect, scenario, wait_for


def roll(zoo: Release, writer: Writer, leaders: Sequence[int]) -> Iterator[float]:
    """Upgrades once for each position of the leader, and yields the longest pause of each upgrade."""
    for number, ordinal in enumerate(leaders):
        zoo.move_leader(zoo.pods[ordinal])
        leader = zoo.leader()
        before = set(map(zoo.k.pod_ip, zoo.pods))
        writer.take_longest_pause()
        zoo.upgrade({"environment.UPGRADE": str(number)})
        pause = writer.take_longest_pause()
        expect(before.isdisjoint(map(zoo.k.pod_ip, zoo.pods)), "the upgrade did not replace every pod")
        zoo.k.note(f"upgrade with {leader} as the leader: longest pause {pause:.2f} s")
        yield pause


def expect_short_pauses(zoo: Release, leaders: Sequence[int], tls: Tls | None = None) -> None:
    with zoo.writer(tls=tls) as writer:
        longest = max(roll(zoo, writer, leaders))
    expect(longest < 1, f"an upgrade paused writes for {longest:.2f} s")


@scenario
def rolling_upgrades(k: Context) -> None:
    """Five upgrades each pause writes for less than a second."""
    expect_short_pauses(k.install(), [2, 1, 0, 2, 1])


@scenario
def rolling_upgrades_with_tls(k: Context) -> None:
    """Five upgrades with TLS each pause writes for less than a second."""
    tls = k.tls_secret("zoo-tls")
    expect_short_pauses(k.install("zoo", {"tls.secret": "zoo-tls"}), [0, 2, 1, 0, 2], tls)


def upgrade_from_previous_release(k: Context, flags: list[str]) -> None:
    zoo = k.install("zoo", {"configuration": ["maxSessionTimeout=50000"]}, old=PREVIOUS_RELEASE)
    secret = k.get("secret", "zoo-super")["data"]
    with zoo.writer() as writer:
        zoo.upgrade(flags=flags)
        expect(writer.take_longest_pause() < 1, f"the upgrade paused writes for {writer.longest_pause:.2f} s")
        images = {k.get("pod", pod)["spec"]["containers"][0]["image"] for pod in zoo.pods}
        expect(images == {k.image}, f"the pods run {images}")
        expect(k.get("secret", "zoo-super")["data"] == secret, "the super user's password has changed")
        expect("maxSessionTimeout=50000" in (k.volume("data-zoo-0") / "conf/zoo.cfg").read_text(), "a value was lost")
        zoo.upgrade({"replicas": 4}, flags=flags)
        wait_for("four voters", lambda: zoo.voters() == [1, 2, 3, 4])


@scenario
def upgrade_in_place(k: Context) -> None:
    """A release of the previous chart and image upgrades in place, and can then grow."""
    upgrade_from_previous_release(k, [])


@scenario
def upgrade_reusing_values(k: Context) -> None:
    """An upgrade in place also works with --reuse-values, which leaves the new values undefined."""
    upgrade_from_previous_release(k, ["--reuse-values"])


@scenario
def rollback_to_previous_release(k: Context) -> None:
    """An upgraded release rolls back to the previous chart and image."""
    zoo = k.install(old=PREVIOUS_RELEASE)
    with zoo.writer():
        zoo.upgrade()
        zoo.rollback()
    images = {k.get("pod", pod)["spec"]["containers"][0]["image"] for pod in zoo.pods}
    expect(images == {k.chart_and_image(PREVIOUS_RELEASE)[1]}, f"the pods run {images}")


@scenario
def rollback_and_reinstall(k: Context) -> None:
    """A bad setting stops only one pod and can be rolled back. A reinstall keeps the data and the sessions."""
    zoo = k.install()
    with zoo.writer() as writer:
        zoo.upgrade({"environment.ZOO_TICK_TIME": "never"}, wait=False)
        wait_for("zoo-2 to refuse the setting", lambda: "never" in k.logs("zoo-2"))
        writer.progress()
        expect(k.pods_behind("zoo") == ["zoo-0", "zoo-1"], "the bad setting reached another pod")
        zoo.rollback()
        zoo.uninstall()
        zoo.install()
