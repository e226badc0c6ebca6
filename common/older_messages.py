"""Re-exports the functions that have moved to common/reasons.py and common/stored_messages.py."""

from common.reasons import infer_error_code
from common.stored_messages import infer_failed_task, infer_reason, infer_task_reason

__all__ = ["infer_error_code", "infer_failed_task", "infer_reason", "infer_task_reason"]
