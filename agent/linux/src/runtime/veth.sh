# Connects the network namespace at the path $1 to this machine, through a pair of veth interfaces.
# The kernel deletes the pair together with the namespace. All tasks share the firewall rules.
set -eu
namespace=$1

# Each rule is inserted at the top, because many firewalls end with a rule that rejects all packets.
# No packet matches two rules, so their order does not matter.
add_rule() {
    table=$1
    shift
    iptables -w -t "$table" -C "$@" 2>/dev/null || iptables -w -t "$table" -I "$@"
}
# Tasks can open connections to other machines, but nobody can open a connection to a task through
# this machine, not even another task.
add_rule filter FORWARD -o tenon+ -m conntrack ! --ctstate RELATED,ESTABLISHED -j DROP
add_rule filter FORWARD -o tenon+ -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
add_rule filter FORWARD -i tenon+ ! -o tenon+ -j ACCEPT
add_rule nat POSTROUTING -s 10.213.0.0/16 -j MASQUERADE
if [ "$(cat /proc/sys/net/ipv4/ip_forward)" = 0 ]; then
    # The machine must not become a router for other traffic than that of tasks.
    iptables -w -P FORWARD DROP
    echo 1 >/proc/sys/net/ipv4/ip_forward
fi
# The standard input holds a lock, so that tasks which start together do not add a rule twice.
exec </dev/null

# The name of an interface is unique, so creating it reserves a number and the subnet of that number.
number=0
until error=$(LC_ALL=C ip link add "tenon$number" type veth peer name eth0 netns "$namespace" 2>&1); do
    case $error in
        *"File exists"*) number=$((number + 1)) ;;
        *) echo "$error" >&2; exit 1 ;;
    esac
done
prefix=10.213.$((number / 64))
gateway=$prefix.$((number % 64 * 4 + 1))
address=$prefix.$((number % 64 * 4 + 2))

ip -batch - <<END
address add $gateway/30 dev tenon$number
link set tenon$number up
END
nsenter --net="$namespace" ip -batch - <<END
address add $address/30 dev eth0
link set eth0 up
route add default via $gateway
END
