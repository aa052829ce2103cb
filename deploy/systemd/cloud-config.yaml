#cloud-config
# User data for cloud-init that starts a cluster with three voters. Further machines with the same user data
# join it, and replace those that die (healing.md). Paste the section `coreos: etcd:` (or
# `coreos: etcd2:`) of your cloud-config for CoreOS below, with all of its settings. `units` and other sections of
# CoreOS have no effect here: `runcmd` starts the services.
#
# Before you start the machines, get a discovery URL from a running member, and create a secret. Use
# both below, the same on all machines:
#   curl 'http://HOST:4001/new?size=3'
#   quorate cert secret
#
# The image must contain the Debian package of Quorate, and nothing in /var/lib/quorate.
#
# The machines need only port 7001 of each other, and clients use 127.0.0.1:4001 (tls.md). Everybody who
# can read the user data has the secret. In most clouds, that includes all programs on the machine.

write_files:
  - path: /etc/quorate/secret
    permissions: "0640"
    content: REPLACE-ME

  - path: /etc/quorate/cloud-config.yaml
    permissions: "0640"
    content: |
      coreos:
        etcd:
          discovery: http://HOST:4001/TOKEN
          peer-addr: auto
          cluster-secret-file: /etc/quorate/secret

  - path: /etc/systemd/system/quorate.service.d/20-cloud-config.conf
    content: |
      [Service]
      Environment=ETCD_CONFIG_FILE=/etc/quorate/cloud-config.yaml

  # The next two files are only for apache@.service. If your settings above contain $private_ipv4 or
  # $public_ipv4, add this ExecStartPre to the daemon too.
  - path: /etc/systemd/system/apache@.service.d/20-cloud-config.conf
    content: |
      [Service]
      # The machine may have another address after a reboot.
      ExecStartPre=+/usr/local/sbin/write-addresses

  # Writes the values of $private_ipv4 and $public_ipv4 to /etc/environment, as coreos-cloudinit did. It
  # uses the address of the default route for both. If a machine has a private and a public network,
  # that is usually the PUBLIC address. In this case read the private one from the provider's
  # metadata, for example with
  #   curl -s http://169.254.169.254/metadata/v1/interfaces/private/0/ipv4/address
  - path: /usr/local/sbin/write-addresses
    permissions: "0755"
    content: |
      #!/bin/sh
      set -eu
      private_ipv4=$(ip -4 route get 192.0.2.1 | sed -n 's/.* src \([0-9.]*\).*/\1/p')
      public_ipv4=$private_ipv4
      if [ -z "$private_ipv4" ]; then
        echo "write-addresses: there is no default route, so the address of this machine is unknown" >&2
        exit 1
      fi
      touch /etc/environment
      sed -i -e '/^COREOS_PRIVATE_IPV4=/d' -e '/^COREOS_PUBLIC_IPV4=/d' /etc/environment
      printf 'COREOS_PRIVATE_IPV4=%s\nCOREOS_PUBLIC_IPV4=%s\n' "$private_ipv4" "$public_ipv4" >> /etc/environment

runcmd:
  - [/usr/local/sbin/write-addresses]
  - [systemd-sysusers]
  - [chgrp, quorate, /etc/quorate/secret, /etc/quorate/cloud-config.yaml]
  - [systemctl, daemon-reload]
  - [systemctl, enable, quorate.service]
  # Does not wait for the other machines, so cloud-init also finishes without a quorum.
  - [systemctl, start, --no-block, quorate.service]
  # - [systemctl, enable, apache@80.service]
  # - [systemctl, start, --no-block, apache@80.service]
