"""The advice for rejected processes, which may have the only copy of some data."""

import re

from wukong.cluster.refusals import EXPLANATIONS, Refusal


def test_no_advice_destroys_a_data_directory() -> None:
    assert [advice for _, advice in EXPLANATIONS.values() if re.search(r"empty|delete|wipe", advice)] == []


def test_the_advice_for_a_copy_warns_that_the_address_may_be_the_originals() -> None:
    assert re.search(r"stop the copy.*may be the original's", Refusal.COPY.explain(2, "10.0.0.2:11110"))
