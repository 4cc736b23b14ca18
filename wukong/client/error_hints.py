"""English texts for the error messages of the HTTP API, which are in Chinese for compatibility with WuKongIM."""

import os
import re
from typing import Final

_MESSAGES: Final = {
    "数据格式有误": "the request cannot be read",
    "无法处理发送消息请求": "the message cannot be sent",
    "个人频道不支持添加订阅者": "a chat of two takes no members",
    "不支持个人频道添加订阅者": "a chat of two takes no members",
    "个人频道不支持此操作": "this cannot be done with a chat of two",
    "新版本临时订阅者已不支持": "only live channels (type 9) have temporary members, and not with reset",
    "系统账号不允许更新token": "the system account has no token",
    "没有权限": "this account may not do that",
    "节点不存在": "there is no such node",
    "节点参数有误": "node_id is not the id of a node",
    "用户名或密码错误": "the user name or the password is wrong",
    "账号在其他设备上登录": "the user has logged in on another device",
}
_SUBJECTS: Final = {
    "频道ID": "the channel id",
    "频道类型": "the channel type",
    "订阅者": "the list of users",
    "密码": "the password",
    "用户名": "the user name",
    "用户uid": "the uid",
    "用户UID": "the uid",
    "最后一次messageSeq": "last_message_seq",
}
_FAULTS: Final = {
    "不能为空": "is empty",
    "不能为0": "is 0",
    "不能为负数": "is negative",
    "不能包含特殊字符": "may not contain @, #, & or control characters",
    "不合法": "is not valid: it may not contain @, #, & or control characters",
    "错误": "is wrong",
}
_TYPE_ERROR: Final = re.compile(r"json: cannot unmarshal (.+) into Go struct field \.?(\S+) of type (\S+)")
_SUBJECT_AND_FAULT: Final = re.compile(f"(.+?)({'|'.join(_FAULTS)})")


def localize_error(message: str) -> str:
    """Translate a server's error message to English, unless the terminal's language is Chinese."""
    language = os.environ.get("LC_ALL") or os.environ.get("LC_MESSAGES") or os.environ.get("LANG") or ""
    return message if language.startswith("zh") else translate_error(message)


def translate_error(message: str) -> str:
    """Translate a server's error message to English. Unknown messages are returned unchanged."""
    text, _, detail = message.partition("！")
    detail = _TYPE_ERROR.sub(r"\2 is a \1, not a \3", detail)
    if text in _MESSAGES:
        return _MESSAGES[text] + detail
    match = _SUBJECT_AND_FAULT.fullmatch(text)
    return f"{_SUBJECTS.get(match[1], match[1])} {_FAULTS[match[2]]}{detail}" if match else message
