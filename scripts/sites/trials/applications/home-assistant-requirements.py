"""Prints the packages that Home Assistant's default integrations need."""

import json
from pathlib import Path

import homeassistant
from homeassistant.generated.entity_platforms import EntityPlatforms

root = Path(homeassistant.__file__).parent
pending = {"analytics", "backup", "frontend", "hardware", "network", "recorder", *EntityPlatforms}
seen = set()
while pending:
    name = pending.pop()
    seen.add(name)
    manifest = json.loads((root / "components" / name / "manifest.json").read_text())
    print(*manifest.get("requirements", []), sep="\n")
    pending |= set(manifest.get("dependencies", [])) - seen
print("--constraint", root / "package_constraints.txt")
