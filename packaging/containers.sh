# Containers without an engine, for the tests of the image: each has the image's files, user, variables and command, a host name, an
# address and volumes of its own, and no shell. All of it lies in namespaces of the test's and ends with it. Sourced.
#
# A test sources this after take_packages. It is then started again by itself, inside the namespaces, with $WORK for its files.

if [[ -z ${TEST_IS_INSIDE:-} ]]; then
  if [[ $EUID -ne 0 ]] || ! type -P ip >/dev/null; then
    echo "containers need root and iproute2" >&2
    exit 1
  fi
  WORK="$(mktemp -d)"
  trap 'rm -rf "$WORK"' EXIT
  export WORK TEST_IS_INSIDE=yes
  code=0
  unshare --mount --net --pid --fork --kill-child --mount-proc -- "$TEST" || code=$?
  exit "$code"
fi

# The first address of the network is where containers ask for names.
readonly NETWORK=10.30.0

# The process that started a container, and its own first process, by its name.
declare -A starter_of init_of

fail() {
  echo "FAILED: $*" >&2
  tail -n 20 "$WORK"/log-* >&2 || true
  exit 1
}

# Unpacks an image, as its own lists say, for the containers that are started from now on.
# usage: open_image FILE
open_image() {
  rm -rf "$WORK/image"
  python3 - "$1" "$WORK" <<'END'
import json, pathlib, sys, tarfile

image, work = tarfile.open(sys.argv[1]), pathlib.Path(sys.argv[2])
read = lambda digest: image.extractfile("blobs/" + digest.replace(":", "/"))
index = json.load(image.extractfile("index.json"))
manifest = json.load(read(index["manifests"][0]["digest"]))
config = json.load(read(manifest["config"]["digest"]))["config"]
for layer in manifest["layers"]:
    tarfile.open(fileobj=read(layer["digest"]), mode="r:gz").extractall(work / "image", filter="fully_trusted")
lists = {"variables": config["Env"], "command": config["Cmd"], "health": config["Healthcheck"]["Test"][1:],
         "volumes": config["Volumes"], "user": [config.get("User", "0:0")]}
for name, words in lists.items():
    (work / name).write_text("".join(f"{word}\n" for word in words))
END
  mapfile -t image_variables <"$WORK/variables"
  mapfile -t image_command <"$WORK/command"
  mapfile -t image_health <"$WORK/health"
  mapfile -t image_volumes <"$WORK/volumes"
  image_user="$(<"$WORK/user")"
  mkdir -p "$WORK/image"/{proc,dev}
  : >"$WORK/image/dev/null"
  ln "$WORK/hosts" "$WORK/resolv.conf" "$WORK/image/etc/"
}

# Makes the switch and the name server of all containers. Comes first.
lay_network() {
  echo "127.0.0.1 localhost" >"$WORK/hosts"
  echo "nameserver $NETWORK.1" >"$WORK/resolv.conf"
  mkdir -p /run/netns
  mount -t tmpfs tmpfs /run/netns
  # For clients outside of containers.
  mount --bind "$WORK/resolv.conf" "$(realpath /etc/resolv.conf)"
  ip link set lo up
  # Without an address of its own a bridge takes that of a port, and is lost to the others when that port goes.
  ip link add switch address 02:00:00:00:00:01 type bridge
  ip addr add "$NETWORK.1/24" dev switch
  ip link set switch up
  : >"$WORK/names"
  packaging/names "$NETWORK.1" "$WORK/names" &
}

# Starts a container as an engine does: with new files but for its volumes, which are those it had before under this name.
# usage: start_container NAME ADDRESS [VARIABLE=VALUE...]      AS=0:0 starts it as another user than the image's
start_container() {
  local name=$1 address=$2 own="$WORK/$1" volume
  shift 2
  rm -rf "$own/root"
  mkdir -p "$own/volumes"
  cp -al "$WORK/image" "$own/root"
  for volume in "${image_volumes[@]}"; do
    [[ -d $own/volumes$volume ]] || cp -a "$WORK/image$volume" "$own/volumes$volume"
  done
  printf '%s\n' "${image_variables[@]}" "$@" >"$own/variables"
  ip netns add "$name"
  ip link add "to-$name" type veth peer name eth0 netns "$name"
  ip link set "to-$name" master switch up
  ip -n "$name" link set lo up
  ip -n "$name" addr add "$address/24" dev eth0
  ip -n "$name" link set eth0 up
  # The server becomes the first process, as it is under an engine.
  ip netns exec "$name" unshare --mount --uts --pid --fork --kill-child --mount-proc -- bash -c '
    set -e
    hostname "$0"
    cd "$WORK/$0"
    mount --bind root root
    for volume in $(<"$WORK/volumes"); do mount --bind "volumes$volume" "root$volume"; done
    mount -t proc proc root/proc
    mount --bind /dev/null root/dev/null
    mapfile -t variables <variables
    exec env -i "${variables[@]}" "$(type -P chroot)" --userspec="$1" --groups= "$PWD/root" "${@:2}"
    ' "$name" "${AS:-$image_user}" "${image_command[@]}" >>"$WORK/log-$name" 2>&1 &
  starter_of[$name]=$!
  until init_of[$name]="$(tr -d ' ' <"/proc/$!/task/$!/children")" && [[ -n ${init_of[$name]} ]]; do
    # A container may end at once.
    kill -0 $! 2>/dev/null || break
    sleep 0.02
  done
}

# usage: in_container NAME WORD...      as an engine's exec does
in_container() {
  local name=$1 variables
  shift
  mapfile -t variables <"$WORK/$name/variables"
  nsenter --target "${init_of[$name]}" --mount --net --uts --pid -- \
    env -i "${variables[@]}" "$(type -P chroot)" --userspec="${AS:-$image_user}" --groups= "$WORK/$name/root" "$@"
}

# Waits until a command succeeds in a container.
# usage: wait_for NAME WORD...
wait_for() {
  local tries
  for ((tries = 0; tries < 300; tries++)); do
    in_container "$@" >/dev/null 2>&1 && return
    kill -0 "${starter_of[$1]}" 2>/dev/null || break
    sleep 0.1
  done
  fail "$1: no success of ${*:2}"
}
wait_until_healthy() { wait_for "$1" "${image_health[@]}"; }
wait_until_serving() { wait_for "$1" zkServer.sh status; }

# Ends a container as an engine does. Its volumes stay.
# usage: stop_container NAME
stop_container() {
  kill "${init_of[$1]}"
  wait "${starter_of[$1]}" || fail "$1 ends with $?"
  take_away "$1"
}

# Removes the network of a container that has ended, so that another one may have its name at once.
# usage: take_away NAME
take_away() {
  # With its namespace alone it would go a moment later, and another container could not have its name yet.
  ip link del "to-$1"
  ip netns del "$1"
}
