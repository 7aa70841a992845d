# shellcheck shell=bash disable=SC1091
# containers.sh DIR ROOT: follows the page on containers in DIR/context. Podman keeps all its state in DIR, and the Debian
# system in ROOT stands for the base image, so nothing is pulled.

export CONTAINERS_CONF=$1/containers.conf CONTAINERS_STORAGE_CONF=$1/storage.conf BUILDAH_ISOLATION=chroot
cat > "$CONTAINERS_STORAGE_CONF" << END
[storage]
driver = "overlay"
graphroot = "$1/graph"
runroot = "/run/podman-check"
END
cat > "$CONTAINERS_CONF" << END
[containers]
cgroups = "disabled"
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_config_dir = "$1/networks"
END
mkdir "$1/networks"
# Podman has caches and the leases of addresses there.
mount -t tmpfs tmpfs /var/lib
tar -C "$2" --exclude ./usr/lib/jvm --exclude ./usr/share --exclude ./var/cache -c . |
  podman import --quiet - docker.io/library/debian:12-slim

cd "$1/context" || exit
trap '[ $? = 0 ] || podman logs --tail 20 node-{0,1,2}' EXIT
. ../page

# A node stops cleanly as process 1, and comes back with its data.
podman stop node-0
[ "$(podman inspect --format '{{.State.ExitCode}}' node-0)" = 0 ]
echo '{"List": "BETA"}' | ./exchange send --timeout 60 --client client/client.toml
podman start node-0
podman exec node-0 quorate health --synced --wait 60
[ "$(printf '"%s"\n' ACME BETA NONE | podman exec --interactive node-0 quorate query | xargs)" = '[] [] null' ]
podman exec node-0 quorate rotate start --to /tmp/new-files
podman rm --force node-{0,1,2}
