#!/bin/sh
# Stops the node on removal (dpkg: "remove", rpm: 0), but not on an upgrade. The data and its user stay.
set -e
case $1 in
  remove | 0)
    if [ -d /run/systemd/system ]; then
      systemctl disable --now lockcluster.service
    fi
    ;;
esac
