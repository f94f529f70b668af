"""msk_signer REGION 20260101T120000Z: prints the token of AWS's signer for MSK at that time, for the credentials in the environment."""

import sys
from datetime import datetime
from unittest.mock import patch

from aws_msk_iam_sasl_signer import MSKAuthTokenProvider

with patch("botocore.auth.get_current_datetime", return_value=datetime.strptime(sys.argv[2], "%Y%m%dT%H%M%SZ")):
    print(MSKAuthTokenProvider.generate_auth_token(sys.argv[1])[0])
