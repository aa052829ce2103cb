"""Raises, lists and clears alarms through the v3 API."""

from support.gateway import call


def change(action, alarm, member="7"):
    return {"action": action, "alarm": alarm, "memberID": member}


def alarm(member, *arguments):
    return call(member, "maintenance/alarm", change(*arguments)).get("alarms")
