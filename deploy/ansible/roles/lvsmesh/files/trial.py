"""Puts a document's VIP groups on trial, and refuses a document that ends a trial or starts one again.

Usage: trial.py true|false GROUPS <DOCUMENT

The first argument is lvsmesh_trial. GROUPS is a JSON object that maps each group of the fleet to whether it is on
trial. The document to apply is written to standard output.
"""

import json
import sys

import yaml


def get(mapping, key):
    """Returns the node under a key, or None."""
    entries = mapping.value if isinstance(mapping, yaml.MappingNode) else []
    return next((value for name, value in entries if name.value == key), None)


def scalar(text):
    return yaml.ScalarNode(yaml.resolver.BaseResolver.DEFAULT_SCALAR_TAG, text)


def main():
    start_trial, is_on_trial = sys.argv[1] == "true", json.loads(sys.argv[2])
    text = sys.stdin.buffer.read()
    # Scalars stay text, because YAML 1.1 would convert `off` to a boolean, and some IPv6 addresses to numbers.
    try:
        document = yaml.compose(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader))
    except yaml.YAMLError as error:
        sys.exit(f"cannot parse lvsmesh_document: {error}")

    # lvsctl reports a document of another shape.
    groups = get(document, "vips")
    for group in groups.value if isinstance(groups, yaml.SequenceNode) else []:
        name, trial = get(group, "name"), get(group, "trial")
        if not isinstance(name, yaml.ScalarNode):
            continue
        name = name.value
        if start_trial and (trial is None or trial.value in ("", "~", "null", "Null", "NULL")):
            if is_on_trial.get(name) is False:
                sys.exit(
                    f"cannot put VIP group {name} on trial: the fleet has it without a trial, and a trial is one-way. "
                    "Set lvsmesh_trial to false, or give this group `trial: false` in the document"
                )
            group.value = [entry for entry in group.value if entry[0].value != "trial"]
            group.value.append((scalar("trial"), scalar("true")))
        elif is_on_trial.get(name) and (trial is None or trial.value not in ("true", "True", "TRUE")):
            sys.exit(
                f"cannot apply the document: it would end the trial of VIP group {name}. Keep the group on trial with "
                f"lvsmesh_trial or its `trial` key, or first run `lvsctl vip take {name}` or "
                f"`lvsctl vip set {name} trial=false --wait ready`"
            )

    if start_trial and document is not None:
        text = yaml.serialize(document, Dumper=yaml.BaseDumper, encoding="utf-8", allow_unicode=True)
    sys.stdout.buffer.write(text)


main()
