import pytest

pytest.register_assert_rewrite("containers.steps")
