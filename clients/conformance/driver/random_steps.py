"""Generates the steps of a random scenario: two devices and bob write while things fail."""

import random

WEIGHTS = {
    "send": 30,
    "say": 22,
    "change": 8,
    "react": 6,
    "mark_read": 5,
    "network": 12,
    "cut": 6,
    "settle": 8,
    "restart": 3,
    "node": 2,
}
DEVICES = ("phone", "laptop")


def generate(seed: int, count: int) -> list[dict]:
    """Returns the steps of `count` actions. Both devices must run, with open timelines."""
    chance = random.Random(seed)
    steps: list[dict] = []
    # The messages of bob that he has not deleted, and those that both devices have shown.
    said: list[str] = []
    shown: list[str] = []
    killed_node = None
    for number in range(count):
        device = chance.choice(DEVICES)
        (action,) = chance.choices(list(WEIGHTS), list(WEIGHTS.values()))
        match action:
            case "send":
                steps.append({"send": {"text": f"{device}{number}", "device": device}})
            case "say":
                said.append(f"bob{number}")
                steps.append({"say": said[-1]})
            case "change" if changeable := [text for text in said if text not in shown]:
                message = chance.choice(changeable)
                said.remove(message)
                edit = {"EditMessage": {"seq": message, "content": {"text": f"edited{number}"}}}
                steps.append(chance.choice([edit, {"DeleteMessage": {"seq": message}}]))
            case "react" if shown:
                reaction = {"message": shown[-1], "reaction": chance.choice("👍🎉")}
                steps.append({chance.choice(["react", "unreact"]): {**reaction, "device": device}})
            case "mark_read":
                steps.append({"mark_read": {"device": device}})
            case "network":
                mode = chance.choice(["online", "online", "offline", "lose_responses"])
                steps.append({"network": {"mode": mode, "device": device}})
            case "cut":
                steps.append({"cut": device})
            case "settle":
                shown.append(f"bob{number}")
                steps.append({"say": shown[-1]})
                for one in DEVICES:
                    steps.append({"network": {"mode": "online", "device": one}})
                    steps.append({"timeline": {"includes": [shown[-1]], "device": one}})
            case "restart":
                steps += [{"kill": device}, {"start": device}, {"open": {"device": device}}]
            case "node" if killed_node:
                steps.append({"start_node": killed_node})
                killed_node = None
            case "node":
                killed_node = chance.randint(1, 3)
                steps.append({"kill_node": killed_node})
    return steps
