//! Repairs by an operator keep the best copy: accepted losses, moved folders and second copies of a node.
