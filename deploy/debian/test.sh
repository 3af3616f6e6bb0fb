#!/bin/bash
# The life of the package, as root in a throwaway Debian system that systemd has booted. `cargo xtask package-test` provides that.
set -euxo pipefail
cd "$(dirname "$0")"
[ -e throwaway ]

pid() { systemctl show --value --property MainPID ringfort; }
data() { find /var/lib/ringfort -type f -exec sha256sum {} + | sort; }
eventually() { timeout 60 bash -c "until $1; do sleep 0.1; done"; }
script() { (printf 'EVAL "%s" 0\r\nQUIT\r\n' "$1" >&0 && timeout 60 cat) <>/dev/tcp/127.0.0.1/6379; }

# An installation starts nothing.
dpkg --install first.deb
[ -z "$(dpkg --verify ringfort)" ]
[ -z "$(systemd-analyze verify ringfort.service ringfort-router.service 2>&1)" ]
[ "$(pid)" = 0 ]
bash -c '. /usr/share/bash-completion/completions/ringfort && complete -p ringfort'

# A wrong configuration is not started again and again.
cp /etc/ringfort/ringfort.toml example.toml
echo 'wrong = 1' >>/etc/ringfort/ringfort.toml
systemctl start ringfort && exit 1
[ "$(systemctl show --value --property SubState ringfort)" = failed ]

# When the start returns, a request succeeds.
sed 's/^engine = .*/engine = "lsm"/; s|^output = .*|output = "/var/log/ringfort/node.log"|' example.toml >/etc/ringfort/ringfort.toml
sed --in-place 's/^redis = .*/redis = "127.0.0.1:6379"/' /etc/ringfort/ringfort.toml
sed --in-place 's/^redis_program_time = .*/redis_program_time = "1s"/' /etc/ringfort/ringfort.toml
systemctl enable --now ringfort ringfort-router
ringfort health
[ "$(stat --format '%U %a' /var/lib/ringfort)" = 'ringfort 700' ]
[ "$(systemctl show --value --property LimitNOFILE ringfort)" = 65536 ]
grep 'Seccomp:.2' "/proc/$(pid)/status"
eventually 'ringfort kv put key value --endpoint 127.0.0.1:7500'
ringfort bench --requests 5000 --warmup 0s --value-bytes 30000 --connections 4
# Scripts run within the restrictions of the unit. Luau raises errors as C++ exceptions, which the node has to survive.
before=$(pid)
script "return redis.call('incrby', 'answer', 6 * 7)" | grep '^:42'
script "error('on purpose')" | grep '^-ERR user_script:1: on purpose'
script "return pcall(redis.call, 'nothing') and 1 or 2" | grep '^:2'
script "redis.call('del', 'answer') while true do end" | grep '^-ERR .* exceeded the time limit'
script "return redis.call('incr', 'answer')" | grep '^:43'
[ "$(pid)" = "$before" ]
systemctl reload ringfort
eventually 'grep SIGHUP /var/log/ringfort/node.log'
grep -E 'ERROR|not permitted|denied' /var/log/ringfort/node.log && exit 1

before=$(pid)
kill -KILL "$before"
eventually 'ringfort kv get key'

# An upgrade keeps the process and the configuration.
before=$(pid)
dpkg --install second.deb | grep 'ringfort still runs the earlier version'
[ "$(pid)" = "$before" ]
grep '^engine = "lsm"' /etc/ringfort/ringfort.toml
systemctl restart ringfort
[ "$(ringfort kv get key)" = value ]
script "return redis.call('incr', 'answer')" | grep '^:44'

# A removal stops the node, and even a purge keeps the data.
dpkg --remove ringfort
[ "$(pid)" = 0 ]
before=$(data)
dpkg --purge ringfort
[ ! -e /etc/ringfort ]
[ -z "$(find /etc/systemd -name 'ringfort*')" ]
dpkg --install second.deb
[ "$(data)" = "$before" ]
systemctl start ringfort
[ "$(ringfort kv get key)" = value ]
touch passed
