#!/bin/sh
# Makes uid 10001 (agentmbx) the owner of the volume, then runs a command as that user.
# Railway mounts volumes owned by root, and so does Docker for a new volume on a path
# that is not in the image. Outside Railway, the volume is MBX_RELAY_DIR. When not
# started as root, this changes no owner and no user.
set -eu

if [ "$(id -u)" -ne 0 ]; then
	exec "$@"
fi

# Resolve the volume's real path, or leave it empty if the path is invalid. If chown
# fails, as on a read-only volume, the relay reports the problem when it starts.
mount=${RAILWAY_VOLUME_MOUNT_PATH:-${MBX_RELAY_DIR:-}}
volume=
case $mount in
/*) volume=$(cd "$mount" 2>/dev/null && pwd -P) || volume= ;;
esac
if [ -n "$volume" ] && [ "$volume" != / ]; then
	# Another user's database without our mark (MBXR) may be a TypeScript relay's. Let the
	# check refuse it while that relay can still open its files.
	store=${MBX_RELAY_DIR:-$volume}/relay.db
	if [ "$*" = "agentmbx relay serve" ] && [ -s "$store" ] && [ -n "$(find "$store" ! -user 10001)" ] &&
		[ "$(dd if="$store" bs=1 skip=68 count=4 2>/dev/null | tr -d '\0')" != MBXR ]; then
		agentmbx relay config check >&2
	fi
	# Skip files that already have the right owner, other file systems and lost+found.
	# Change symbolic links, not their targets.
	find "$volume" -xdev -path "$volume/lost+found" -prune -o ! -user 10001 -exec chown -h 10001:10001 {} + || true
fi
exec su-exec 10001:10001 "$@"
