"""Places, moves and fails over volumes."""
