apiVersion: v2
name: quorate
description: A replicated double-entry ledger.
version: 0.1.3
appVersion: 0.1.3
