# Print an optspec for argparse to handle cmd's options that are independent of any subcommand.
function __fish_lvs_agent_global_optspecs
    string join \n print-default-config h/help V/version
end

function __fish_lvs_agent_needs_command
    # Figure out if the current invocation already has a command.
    set -l cmd (commandline -opc)
    set -e cmd[1]
    argparse -s (__fish_lvs_agent_global_optspecs) -- $cmd 2>/dev/null
    or return
    if set -q argv[1]
        # Also print the command, so this can be used to figure out what it is.
        echo $argv[1]
        return 1
    end
    return 0
end

function __fish_lvs_agent_using_subcommand
    set -l cmd (__fish_lvs_agent_needs_command)
    test -z "$cmd"
    and return 1
    contains -- $cmd[1] $argv
end

complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -l print-default-config -d 'Print a commented agent.toml with every key and its default'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -s V -l version -d 'Print version'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "init" -d 'Create a fleet with this machine as its first node'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "join" -d 'Join an existing fleet'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "run" -d 'Run the agent until SIGTERM. If agent.toml has a `join` section, first join a fleet if necessary'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "scripts" -d 'Run the scripts of agent.toml on behalf of the agent. Started by `lvs-scripts.service`; exits at once if there are none'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "check-config" -d 'Validate agent.toml and its scripts, and exit with 1 if there are errors'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "reload" -d 'Make the running agent apply agent.toml, and exit with 1 if it cannot. Used by `systemctl reload`'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "hand-over" -d 'Move the VIPs off this machine until its agent restarts. Used by `lvs-handover.service` at shutdown'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "check-scripts" -d 'List the scripts of agent.toml that the script runner would refuse, and exit with 1 if there are any'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "in-fleet" -d 'Exit with 1 if this machine has not joined a fleet. Use it to run `init` or `join` only once'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "leave" -d 'Remove all lvsmesh state from this machine\'s kernel, and delete its identity. Run it after `lvsctl node remove`'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "withdraw" -d 'Remove all lvsmesh state from this machine\'s kernel. The machine stays a member, and serves again when its agent starts'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "doctor" -d 'Diagnose this machine and print the findings as JSON. Used by `lvsctl doctor --local`'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "recover" -d 'Inspect or recover a node whose fleet has lost its quorum. The agent must be stopped. See docs/recovery.md'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "guard" -d 'Clean up after a crashed agent. Started by the agent'
complete -c lvs-agent -n "__fish_lvs_agent_needs_command" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -l fleet -d 'The fleet\'s name: 1 to 63 characters of [a-z0-9-]' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -l name -d 'This node\'s name, which is written to agent.toml. Default: the name there, or else the host name' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -l roles -d 'What this machine does, if agent.toml does not say it yet: director, realserver, or both, separated by a comma' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -l address -d 'Where other machines reach this one. Unless agent.toml lists it, it replaces the first address there' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -l track-process -d 'Move the VIPs away from this machine while no process of this name runs. Adds it to `[track]` in agent.toml, with a check every 100 ms. May be repeated' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -l profile -d 'The timing profile, which sets `beat.profile` in agent.toml. Without it and without a timing in agent.toml, `init` chooses `relaxed` on a virtual machine, and `join` takes the fleet\'s' -r -f -a "fast\t''
default\t''
relaxed\t''
wan\t''
adaptive\t''"
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -l pair -d 'Set `no_quorum: auto`. Unlike the default, it lets either of two directors serve alone even after a real server has joined as a third voter. If the network between them splits, both hold the VIPs'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -l start -d 'Enable and start the agent with systemd, and wait until this node has caught up with the fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -l insecure -d 'Run without TLS: anyone who can reach the port has full control of the fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand init" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l token -d 'A join token from `lvs-agent init` or `lvsctl token create`. Not used with an external CA' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l token-file -d 'Read the token from this file, so that it is not in the process list' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l name -d 'This node\'s name, which is written to agent.toml. Default: the name there, or else the host name' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l roles -d 'What this machine does, if agent.toml does not say it yet: director, realserver, or both, separated by a comma' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l address -d 'Where other machines reach this one. Unless agent.toml lists it, it replaces the first address there' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l track-process -d 'Move the VIPs away from this machine while no process of this name runs. Adds it to `[track]` in agent.toml, with a check every 100 ms. May be repeated' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l profile -d 'The timing profile, which sets `beat.profile` in agent.toml. Without it and without a timing in agent.toml, `init` chooses `relaxed` on a virtual machine, and `join` takes the fleet\'s' -r -f -a "fast\t''
default\t''
relaxed\t''
wan\t''
adaptive\t''"
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l replace -d 'Rejoin under a new node ID, with the roles and addresses now in agent.toml. The agent must be stopped. The kernel state is not changed. On a new machine, replace the stopped node of the same name, and take its roles unless --roles or agent.toml gives others'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -s y -l yes -d 'Join as a director that tracks nothing, although other directors have tracked items'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l start -d 'Enable and start the agent with systemd, and wait until this node has caught up with the fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -l insecure -d 'Run without TLS: anyone who can reach the port has full control of the fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand join" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand run" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand run" -l insecure -d 'Run without TLS: anyone who can reach the port has full control of the fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand run" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand scripts" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand scripts" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand check-config" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand check-config" -l reload-from -d 'Also exit with 1 if a change from this older file needs a restart instead of a reload' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand check-config" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand reload" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand reload" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand hand-over" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand hand-over" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand check-scripts" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand check-scripts" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand in-fleet" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand in-fleet" -l or-joining -d 'Also succeed if agent.toml has a `join` section. Used by the systemd unit'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand in-fleet" -l insecure -d 'Run without TLS: anyone who can reach the port has full control of the fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand in-fleet" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand leave" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand leave" -s y -l yes -d 'Leave without asking, although the node is still a member'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand leave" -l insecure -d 'Run without TLS: anyone who can reach the port has full control of the fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand leave" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand withdraw" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand withdraw" -l insecure -d 'Run without TLS: anyone who can reach the port has full control of the fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand withdraw" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand doctor" -l name -d 'This node\'s name, which is written to agent.toml. Default: the name there, or else the host name' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand doctor" -l roles -d 'What this machine does, if agent.toml does not say it yet: director, realserver, or both, separated by a comma' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand doctor" -l address -d 'Where other machines reach this one. Unless agent.toml lists it, it replaces the first address there' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand doctor" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand doctor" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and not __fish_seen_subcommand_from inspect force-new-fleet help" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and not __fish_seen_subcommand_from inspect force-new-fleet help" -f -a "inspect" -d 'Show this node\'s Raft state, to find the surviving node with the newest log'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and not __fish_seen_subcommand_from inspect force-new-fleet help" -f -a "force-new-fleet" -d 'Make this node the only member of its fleet, in a new epoch and with the addresses in agent.toml. First make sure that the other voters are stopped or powered off. All other nodes must rejoin. This cannot be undone'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and not __fish_seen_subcommand_from inspect force-new-fleet help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from inspect" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from inspect" -l insecure -d 'Run without TLS: anyone who can reach the port has full control of the fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from inspect" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from force-new-fleet" -l fleet -d 'The fleet\'s name, as confirmation' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from force-new-fleet" -l survivor -d 'This node\'s name, as confirmation' -r
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from force-new-fleet" -l config -d 'The configuration file' -r -F
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from force-new-fleet" -l insecure -d 'Run without TLS: anyone who can reach the port has full control of the fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from force-new-fleet" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from help" -f -a "inspect" -d 'Show this node\'s Raft state, to find the surviving node with the newest log'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from help" -f -a "force-new-fleet" -d 'Make this node the only member of its fleet, in a new epoch and with the addresses in agent.toml. First make sure that the other voters are stopped or powered off. All other nodes must rejoin. This cannot be undone'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand recover; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand guard" -s h -l help -d 'Print help'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "init" -d 'Create a fleet with this machine as its first node'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "join" -d 'Join an existing fleet'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "run" -d 'Run the agent until SIGTERM. If agent.toml has a `join` section, first join a fleet if necessary'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "scripts" -d 'Run the scripts of agent.toml on behalf of the agent. Started by `lvs-scripts.service`; exits at once if there are none'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "check-config" -d 'Validate agent.toml and its scripts, and exit with 1 if there are errors'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "reload" -d 'Make the running agent apply agent.toml, and exit with 1 if it cannot. Used by `systemctl reload`'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "hand-over" -d 'Move the VIPs off this machine until its agent restarts. Used by `lvs-handover.service` at shutdown'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "check-scripts" -d 'List the scripts of agent.toml that the script runner would refuse, and exit with 1 if there are any'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "in-fleet" -d 'Exit with 1 if this machine has not joined a fleet. Use it to run `init` or `join` only once'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "leave" -d 'Remove all lvsmesh state from this machine\'s kernel, and delete its identity. Run it after `lvsctl node remove`'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "withdraw" -d 'Remove all lvsmesh state from this machine\'s kernel. The machine stays a member, and serves again when its agent starts'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "doctor" -d 'Diagnose this machine and print the findings as JSON. Used by `lvsctl doctor --local`'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "recover" -d 'Inspect or recover a node whose fleet has lost its quorum. The agent must be stopped. See docs/recovery.md'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "guard" -d 'Clean up after a crashed agent. Started by the agent'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and not __fish_seen_subcommand_from init join run scripts check-config reload hand-over check-scripts in-fleet leave withdraw doctor recover guard help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and __fish_seen_subcommand_from recover" -f -a "inspect" -d 'Show this node\'s Raft state, to find the surviving node with the newest log'
complete -c lvs-agent -n "__fish_lvs_agent_using_subcommand help; and __fish_seen_subcommand_from recover" -f -a "force-new-fleet" -d 'Make this node the only member of its fleet, in a new epoch and with the addresses in agent.toml. First make sure that the other voters are stopped or powered off. All other nodes must rejoin. This cannot be undone'
