# Run by deploy/package, which defines `version_`, and `files_`: a directory with the files of the Debian package.
%global __os_install_post %{nil}
%global _build_id_links none

Name: lvsmesh
Version: %{version_}
Release: 1
Summary: Highly available Linux Virtual Server clusters
License: Apache-2.0
Requires: nftables
Recommends: kmod
Suggests: ipvsadm

%description
lvs-agent runs on each director and real server, and sets up IPVS and the virtual addresses there. lvsctl changes and shows the whole fleet.

%install
cp -a %{files_}/. %{buildroot}

%post
# Not a %%config file: `lvs-agent init` and `join` write into it.
if [ ! -e /etc/lvsmesh/agent.toml ]; then
  install -D -m 644 /usr/share/lvsmesh/agent.toml /etc/lvsmesh/agent.toml
fi
# Before the restart: a newer runner may refuse scripts that the old one ran.
[ "$1" = 1 ] || lvs-agent check-scripts || :
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || :
  # An upgrade restarts a running agent, which hands over before it stops.
  [ "$1" = 1 ] || systemctl try-restart lvs-scripts.service lvs-agent.service || :
fi

%preun
if [ "$1" = 0 ]; then
  if [ -d /run/systemd/system ]; then
    systemctl disable lvs-drain.service lvs-agent.service || :
    systemctl stop lvs-drain.service lvs-handover.service lvs-agent.service lvs-scripts.service || :
  fi
  # The machine stays a member of its fleet, and resumes after a reinstall.
  if lvs-agent in-fleet 2>/dev/null && ! lvs-agent withdraw; then
    echo "cannot remove all lvsmesh state from the kernel; a reboot clears it" >&2
  fi
  # firewalld drops its whole configuration if a rule names a missing service. Keep in step with debian/prerm.
  service=/etc/firewalld/services/lvsmesh.xml
  if [ ! -e $service ] && [ ! -L $service ] &&
    grep -qszE "<(service|include)[^>]*[\"']lvsmesh[\"']" /etc/firewalld/*/*.xml /usr/lib/firewalld/*/*.xml; then
    # A running firewalld notices a copy only after 5 s, and would meanwhile delete the service from its zones.
    # Changing the service makes it write the copy itself.
    firewall-cmd --permanent --service=lvsmesh --set-short=lvsmesh >/dev/null 2>&1 || true
    if [ -e $service ] || install -D -m 644 /usr/lib/firewalld/services/lvsmesh.xml $service; then
      echo "created $service, because firewalld's configuration names this service"
    else
      echo "cannot create $service; remove the firewalld rules that name this service before the next reload" >&2
    fi
  fi
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%files
/usr/bin/*
/usr/lib/firewalld/services/*
/usr/lib/modprobe.d/*
/usr/lib/systemd/network/*
/usr/lib/systemd/system/*
/usr/share/lvsmesh
/usr/share/ansible/collections/ansible_collections/lvsmesh
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
%license /usr/share/licenses/lvsmesh
%doc /usr/share/man/man*/*
%doc /usr/share/doc/lvsmesh
