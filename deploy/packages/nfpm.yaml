# The deb and the rpm. tools/dist.sh puts the files that are named here into one directory.
name: lockcluster
arch: ${ARCH}
version: ${VERSION}
version_schema: none
section: admin
maintainer: The lockcluster authors
description: Replicated locks and high availability for Atlantis
license: Apache-2.0
contents:
  - {src: lockcluster, dst: /usr/bin/lockcluster, file_info: {mode: 0755}}
  - {src: lockcluster.service, dst: /usr/lib/systemd/system/lockcluster.service}
  - {src: lockcluster.env, dst: /etc/lockcluster.env, type: config|noreplace, file_info: {mode: 0600}}
  - {src: LICENSE, dst: /usr/share/doc/lockcluster/copyright}
scripts:
  postinstall: postinstall.sh
  preremove: preremove.sh
overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [/usr/sbin/useradd]}
