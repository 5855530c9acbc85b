#!/bin/sh
# Adds the user. It neither starts nor restarts the node: restarting all nodes at once would lose the quorum.
set -e
getent group lockcluster >/dev/null || groupadd --system lockcluster
getent passwd lockcluster >/dev/null ||
  useradd --system --gid lockcluster --no-create-home --home-dir /var/lib/lockcluster --shell /usr/sbin/nologin lockcluster
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
